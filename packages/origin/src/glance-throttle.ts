/** Honors a rate limit on the account with which this process reads from Glance. */
import { MAX_THROTTLED_MS, throttleDelayMs, type Clock } from '@quarry/runtime';
import type { Call } from './call-scope.ts';
import type { HttpResponse } from './http-client.ts';
import { OriginError } from './options.ts';

interface ThrottledRequest {
  readonly what: string;
  readonly call: Call;
  readonly isData: boolean;
}

interface GlanceThrottle {
  /**
   * Sends a request, but never before the time that Glance has asked for. A read of image data waits, and so does a call
   * that has already received a response, because a long listing would otherwise never finish. Any other call fails at
   * once, so that the hosts waiting for it can fall back and `quarry status` shows the cause.
   * @throws OriginError ORIGIN_UNAVAILABLE instead of waiting; the errors of `send`
   */
  run(request: ThrottledRequest, send: () => Promise<HttpResponse>): Promise<HttpResponse>;
  readonly isThrottled: () => boolean;
}

export function createGlanceThrottle(clock: Clock): GlanceThrottle {
  const startedCalls = new WeakSet<Call>();
  let refusals = 0;
  let last = { status: 0, resumeAtMs: -Infinity };
  const isThrottled = (): boolean => last.resumeAtMs > clock.now();

  const run: GlanceThrottle['run'] = async ({ what, call, isData }, send) => {
    const deadlineMs = clock.now() + (isData || startedCalls.has(call) ? MAX_THROTTLED_MS : 0);
    for (;;) {
      while (isThrottled()) {
        const waitMs = last.resumeAtMs - clock.now();
        if (last.resumeAtMs > deadlineMs) throw throttled(what, last.status, waitMs);
        await clock.sleep(waitMs, call);
      }
      const response = await send();
      const delayMs = throttleDelayMs(response, clock.wallMs(), refusals);
      if (delayMs === undefined) {
        refusals = 0;
        startedCalls.add(call);
        return response;
      }
      if (!isThrottled()) refusals += 1; // concurrent requests that are refused together count once
      last = { status: response.status, resumeAtMs: Math.max(last.resumeAtMs, clock.now() + delayMs) };
      await response.discard();
      if (last.resumeAtMs > deadlineMs) throw throttled(what, response.status, delayMs);
    }
  };
  return { run, isThrottled };
}

function throttled(what: string, status: number, waitMs: number): OriginError {
  const message = `${what}: Glance is rate-limiting this account (HTTP ${status}), and accepts its next request in ${Math.ceil(waitMs / 1000)} s. If this happens often, raise the limit for the account's project`;
  return new OriginError('ORIGIN_UNAVAILABLE', message, { details: { status }, canRetry: true });
}
