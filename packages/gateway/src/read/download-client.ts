/** Determines how long a gateway client can wait for a seeder. See `DownloadClient`. */
import type { ImageRef, DownloadClient } from '@quarry/content';
import { CodedError, errorCode, setRecent, type Abortable } from '@quarry/runtime';
import { downloadKey, type Exchange, type HandlerDeps } from '../exchange.ts';
import { withUserTokenFallback } from '../glance/user-token-fallback.ts';
import { endToEndHeaders } from '../headers.ts';
import { findTokenDeadline, tokenExpires } from '../token-expiry.ts';

/** Maximum size of `endedWaits`, which records the downloads that gave up waiting for a seeder. */
const MAX_ENDED_WAITS = 1024;
/** The lifetime assumed for a token whose expiry Keystone does not report. This is half of Keystone's default. */
const ASSUMED_LIFETIME_MS = 30 * 60_000;

export function downloadClientOf(deps: HandlerDeps, exchange: Exchange, ref: ImageRef): DownloadClient {
  const { endedWaits } = deps;
  const key = downloadKey(exchange);
  const notSigned = (reason: string): CodedError =>
    new CodedError('SWARM_NOT_SIGNED', `no seeder has signed image ${ref} (${reason})`, {
      details: { obstacle: 'busy' },
      canRetry: true,
    });
  const remember = (error: unknown): void => {
    if (key !== undefined) setRecent(endedWaits, key, error, MAX_ENDED_WAITS);
  };
  return {
    async wait(work) {
      if (key !== undefined && endedWaits.has(key)) throw endedWaits.get(key);
      const ending = new AbortController();
      const signal = AbortSignal.any([exchange.signal, ending.signal]);
      const expiry = { signal, assumedLifetimeMs: ASSUMED_LIFETIME_MS };
      tokenExpires(deps, exchange.request.rawHeaders, expiry).then(
        () => ending.abort(notSigned("the client's token is about to expire")),
        () => {}, // the wait finished before the token expired
      );
      try {
        await work({ signal, leftMs: estimateTimeLeft(deps, exchange, expiry) });
      } catch (error) {
        // If Nova or a proxy times out, Nova retries with the same request ID. The retry must not wait again.
        if (exchange.signal.aborted) remember(notSigned('the client stopped waiting'));
        else if (['SWARM_NOT_SIGNED', 'SWARM_CACHE_MISS'].includes(errorCode(error) ?? '')) remember(error);
        throw error;
      } finally {
        ending.abort(new Error('the wait has ended'));
      }
    },
    probeStore: (options) =>
      requestFirstByte(deps, exchange, ref, options).catch((error: unknown) => {
        if (errorCode(error) === 'GATEWAY_THROTTLED') return true;
        deps.logger.debug('the Glance store is not responding', { image: ref, error });
        return false;
      }),
  };
}

/**
 * The returned function asks Keystone on its first call, because most waits do not need the result. Until Keystone
 * responds, it assumes `assumedLifetimeMs`.
 */
function estimateTimeLeft(
  deps: HandlerDeps,
  { request }: Exchange,
  options: Abortable & { readonly assumedLifetimeMs: number },
): () => number {
  let deadlineMs: number | undefined;
  return () => {
    if (deadlineMs === undefined)
      findTokenDeadline(deps, request.rawHeaders, options).then(
        (atMs) => (deadlineMs = atMs),
        () => {}, // the wait has ended
      );
    deadlineMs ??= deps.clock.now() + options.assumedLifetimeMs;
    return Math.max(0, deadlineMs - deps.clock.now());
  };
}

/**
 * Checks that the Glance store responds by reading the first byte of the image. Resolves to false on a server error.
 * Resolves to true if Glance denies the request, so that the download proceeds and the client receives that denial.
 */
async function requestFirstByte(
  deps: HandlerDeps,
  { request }: Exchange,
  ref: ImageRef,
  { signal }: Abortable,
): Promise<boolean> {
  const upstream = withUserTokenFallback(deps.upstream);
  const headers = endToEndHeaders(request.rawHeaders, ['content-length', 'content-range', 'range']);
  const query = (range: readonly string[]) => {
    const probe = { method: 'GET', path: `/v2/images/${ref}/file`, rawHeaders: [...headers, ...range], signal };
    return deps.throttle.optional(probe, () => upstream.request(probe));
  };
  let answer = await query(['Range', 'bytes=0-0']);
  if (answer.status === 400) {
    upstream.discardResponse(answer); // Glance rejects unsupported ranges without contacting the store
    answer = await query([]);
  }
  try {
    if (answer.status >= 300) return answer.status < 500;
    // Wait for data, because Glance can send the headers before it has contacted the store.
    await answer.body[Symbol.asyncIterator]().next();
    return true;
  } finally {
    answer.body.destroy();
  }
}
