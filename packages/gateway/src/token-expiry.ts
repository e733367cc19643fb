import { createHash } from 'node:crypto';
import { limits, type ByteRange } from '@quarry/content';
import type { Exchange, HandlerDeps } from './exchange.ts';
import { requestFromGlance } from './forward.ts';
import type { GlanceDeps, Upstream } from './glance/upstream.ts';
import type { UpstreamAnswer } from './glance/upstream-messages.ts';
import { findHeader, type RawHeaders } from './headers.ts';

/**
 * Glance checks a token only when a request begins, but a long download may need Glance after its token has expired. So
 * the client's request is sent to Glance shortly before that, and the answer is kept open without reading it.
 */
export interface ReservedAnswer {
  /**
   * Hands over the answer, if there is one that contains `range` of the image; the caller ends it. `skipBytes`: how
   * much of its body lies before that range.
   */
  take(range: ByteRange): Promise<{ readonly answer: UpstreamAnswer; readonly skipBytes: number } | undefined>;
  /** Glance has answered the client's own request. A reserved answer that is open would hold a second worker, so it ends. */
  noteOwnAnswer(answer: UpstreamAnswer): void;
  /** Ends the request, unless its answer was taken. */
  close(): void;
}

/** The part of the image that the client asked for. */
export interface ReservedDownload extends ByteRange {
  /** How many bytes the client has. */
  readonly sentBytes: () => number;
  /** Whether an answer is the download that Glance has allowed. */
  readonly isExpected: (answer: UpstreamAnswer) => boolean;
}

export function reserveAnswer(deps: HandlerDeps, exchange: Exchange, download: ReservedDownload): ReservedAnswer {
  const { clock, numbers } = deps;
  const closing = new AbortController();
  const signal = AbortSignal.any([exchange.signal, closing.signal]);
  let requesting: Promise<UpstreamAnswer | undefined> | undefined;
  const taking = new AbortController();
  let readBytes = 0;
  /** Resolves to whether the client's own answer was read to its end. */
  let ownAnswer: Promise<boolean> | undefined;
  const close = (): void => {
    if (!taking.signal.aborted) closing.abort(new Error('the download has ended'));
  };

  /** Keeps the connection open by reading and dropping bytes that the client has. A read may begin a chunk earlier. */
  const keepAlive = async ({ body }: UpstreamAnswer): Promise<void> => {
    const options = { signal: AbortSignal.any([signal, taking.signal]) };
    while (!body.destroyed) {
      await clock.sleep(numbers.reserveReadMs, options);
      if (readBytes + body.readableLength <= download.sentBytes() - limits.maxChunkBytes)
        readBytes += (body.read() as Buffer | null)?.length ?? 0;
    }
  };
  const request = async (): Promise<UpstreamAnswer | undefined> => {
    // Not as a request for data: `keepAlive` needs a body whose `readableLength` counts bytes, not blocks.
    const answer = await requestFromGlance(deps, { ...exchange, signal });
    if (download.isExpected(answer)) return answer;
    answer.body.destroy();
    return undefined;
  };
  const reserve = async (): Promise<void> => {
    await tokenExpires(deps, exchange.request.rawHeaders, { signal });
    if (await ownAnswer) return;
    signal.throwIfAborted();
    requesting = request();
    const answer = await requesting;
    if (answer) await keepAlive(answer);
  };
  reserve().catch(() => {}); // without a reserved answer, the download can still try its token later

  return {
    async take({ offset, length }) {
      const answer = await requesting?.catch(() => undefined); // the caller then sends a new request
      if (!answer || taking.signal.aborted || answer.body.destroyed) return undefined;
      const skipBytes = offset - download.offset - readBytes;
      if (skipBytes < 0 || offset + length > download.offset + download.length) return undefined;
      taking.abort(new Error('the answer is used'));
      return { answer, skipBytes };
    },
    noteOwnAnswer({ body }) {
      if (requesting) close();
      ownAnswer = new Promise((resolve) => body.once('close', () => resolve(body.readableEnded)));
    },
    close,
  };
}

/** Glance names its Keystone to clients without a token. */
const KEYSTONE_URI = /^Keystone uri=["']([^"']+)["']/i;
const TOKENS = ['x-auth-token', 'x-service-token'];

/**
 * Resolves shortly before Glance stops accepting the tokens of a request. Glance checks a token only when a request
 * begins, so what still needs Glance after that time must ask now. Pending for ever if Glance checks no tokens.
 * If their end is unknown, they count as valid for `assumedLifeMs`, by default for ever. Rejects with the signal's reason.
 */
export async function tokenExpires(
  deps: GlanceDeps,
  rawHeaders: RawHeaders,
  options: { readonly signal: AbortSignal; readonly assumedLifeMs?: number },
): Promise<void> {
  const { clock, numbers } = deps;
  await clock.sleep(numbers.reserveAfterMs, options); // most downloads have ended by then
  const endMs = (await knownEnd(deps, rawHeaders, options)) ?? clock.now() + (options.assumedLifeMs ?? Infinity);
  if (endMs === Infinity) return new Promise(() => {});
  await clock.sleep(Math.max(0, endMs - numbers.reserveBeforeMs - clock.now()), options);
}

/**
 * When tokens expire, by their hash. Many downloads of a host come with the same token, and Keystone is busy in a
 * storm.
 */
const ends = new WeakMap<Upstream, Map<string, Promise<number | undefined>>>();
const MAX_KNOWN = 1024;

async function knownEnd(
  deps: GlanceDeps,
  rawHeaders: RawHeaders,
  { signal }: { readonly signal: AbortSignal },
): Promise<number | undefined> {
  const { upstream, clock } = deps;
  const known = ends.get(upstream) ?? new Map<string, Promise<number | undefined>>();
  ends.set(upstream, known);
  const tokens = TOKENS.flatMap((name) => findHeader(rawHeaders, name) ?? []);
  if (tokens.length === 0) return Infinity;
  const key = createHash('sha256').update(tokens.join('\n')).digest('base64');
  const end =
    known.get(key) ??
    findTokenLife(deps, tokens).then((lifeMs) => {
      if (lifeMs === undefined) known.delete(key);
      return lifeMs === undefined ? undefined : clock.now() + lifeMs;
    });
  known.set(key, end);
  for (const oldest of known.keys()) {
    if (known.size <= MAX_KNOWN) break;
    known.delete(oldest);
  }
  const endMs = await end;
  signal.throwIfAborted();
  return endMs;
}

/**
 * How long Glance will accept the tokens of a request, in milliseconds. Keystone tells this to the owner of a token.
 * Infinity where Glance checks no tokens; undefined where it cannot be found out.
 */
async function findTokenLife(deps: GlanceDeps, tokens: readonly string[]): Promise<number | undefined> {
  const { signal } = new AbortController(); // several downloads may wait for it; it ends when the upstream closes
  const { upstream, clock } = deps;
  try {
    const list = await upstream.get({ path: '/v2/images?limit=1', rawHeaders: [], signal });
    await upstream.readAnswer(list);
    if (list.status === 200) return Infinity;
    const uri = KEYSTONE_URI.exec(list.header('www-authenticate') ?? '')?.[1];
    if (uri === undefined) return undefined;
    const keystone = upstream.at(uri.replace(/(\/v\d+(\.\d+)?)?\/*$/, ''));
    try {
      const lives: number[] = [];
      for (const token of tokens) {
        const tokenHeaders = ['X-Auth-Token', token, 'X-Subject-Token', token, 'Accept', 'application/json'];
        const path = '/v3/auth/tokens?nocatalog';
        const answer = await keystone.get({ path, rawHeaders: tokenHeaders, signal });
        const body = await upstream.readAnswer(answer);
        const { token: issued } = JSON.parse(body.toString()) as {
          readonly token?: { readonly expires_at?: string };
        };
        // Keystone's own clock is the better one, but not every web server sends it.
        const nowMs = Date.parse(answer.header('date') ?? '') || clock.wallMs();
        lives.push(Date.parse(issued?.expires_at ?? '') - nowMs);
      }
      // Keystone does not describe a user's token that has expired. Glance accepts it while the service token lasts.
      const known = lives.filter((lifeMs) => !Number.isNaN(lifeMs));
      return known.length > 0 ? Math.min(...known) : undefined;
    } finally {
      keystone.close();
    }
  } catch {
    return undefined; // Keystone cannot be reached, so the life of the token is unknown
  }
}
