import { createHash } from 'node:crypto';
import type { GlanceDeps, Upstream } from './glance/upstream.ts';
import { findHeader, type RawHeaders } from './headers.ts';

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
  const { clock, tuning } = deps;
  await clock.sleep(tuning.reserveAfterMs, options); // most downloads have ended by then
  const endMs = (await knownEnd(deps, rawHeaders, options)) ?? clock.now() + (options.assumedLifeMs ?? Infinity);
  if (endMs === Infinity) return new Promise(() => {});
  await clock.sleep(Math.max(0, endMs - tuning.reserveBeforeMs - clock.now()), options);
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
