/**
 * Honors a rate limit in front of Glance. Such a limit usually applies to a project, but only tokens are visible here.
 * A limit can also apply to one kind of request, so a refusal never holds back a required request for another path.
 */
import { createHash } from 'node:crypto';
import { MAX_THROTTLED_MS, setRecent, throttleDelayMs, type Clock } from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import { findHeader, type RawHeaders } from '../headers.ts';
import type { UpstreamRequest, UpstreamResponse } from './upstream-messages.ts';

type Target = Pick<UpstreamRequest, 'path' | 'rawHeaders' | 'signal'>;
type Send = () => Promise<UpstreamResponse>;

export interface Throttle {
  /**
   * Sends a request that only Quarry needs, unless Glance has asked this token to wait.
   * @throws GatewayError GATEWAY_THROTTLED instead of waiting; the errors of `send`
   */
  optional(target: Target, send: Send): Promise<UpstreamResponse>;
  /**
   * Sends a request without which Nova's action fails. Nova does not retry after a 429, but the optional requests of
   * any host may have used up the limit, so this waits and calls `send` again. Resolves to the last 429 if the delays
   * would exceed `MAX_THROTTLED_MS`, or if `canRepeat` returns false.
   */
  required(target: Target, send: Send, canRepeat?: () => boolean): Promise<UpstreamResponse>;
}

const TOO_MANY_REQUESTS = 429;
const MAX_DELAYS = 4096;

export function createThrottle(clock: Clock, upstream: { discardResponse(answer: UpstreamResponse): void }): Throttle {
  /** When requests may resume, keyed by a token for optional requests, and by a token and a path for required ones. */
  const resumeTimes = new Map<string, number>();
  const remainingMs = (key: string): number => Math.max(0, (resumeTimes.get(key) ?? -Infinity) - clock.now());
  const delay = (key: string, ms: number): void =>
    setRecent(resumeTimes, key, clock.now() + Math.max(ms, remainingMs(key)), MAX_DELAYS);

  return {
    async optional({ rawHeaders }, send) {
      const key = keyOf(rawHeaders);
      if (remainingMs(key) > 0) throw throttled(remainingMs(key));
      const answer = await send();
      const delayMs = throttleDelayMs(answer, clock.wallMs());
      if (delayMs === undefined) return answer;
      upstream.discardResponse(answer);
      delay(key, delayMs);
      throw throttled(delayMs);
    },
    async required({ path, rawHeaders, signal }, send, canRepeat = () => true) {
      const tokenKey = keyOf(rawHeaders);
      const pathKey = `${tokenKey} ${path}`;
      let waitedMs = 0;
      for (let refusals = 0; ; refusals += 1) {
        const waitMs = remainingMs(pathKey);
        if (waitMs > 0) await clock.sleep(waitMs, { signal });
        waitedMs += waitMs;
        const answer = await send();
        const minDelayMs = throttleDelayMs(answer, clock.wallMs());
        if (minDelayMs === undefined) return answer;
        const backoffMs = throttleDelayMs(answer, clock.wallMs(), refusals) ?? minDelayMs;
        delay(tokenKey, backoffMs);
        const leftMs = MAX_THROTTLED_MS - waitedMs;
        // Nova has its own retries for a 503.
        if (answer.status !== TOO_MANY_REQUESTS || minDelayMs > leftMs || !canRepeat()) return answer;
        upstream.discardResponse(answer);
        delay(pathKey, Math.min(backoffMs, leftMs));
      }
    },
  };
}

function keyOf(rawHeaders: RawHeaders): string {
  return createHash('sha256')
    .update(findHeader(rawHeaders, 'x-auth-token') ?? '')
    .digest('base64');
}

function throttled(delayMs: number): GatewayError {
  const message = `Glance is rate-limiting this token, and accepts its next request in ${Math.ceil(delayMs / 1000)} s`;
  return new GatewayError('GATEWAY_THROTTLED', message, { details: { delayMs } });
}
