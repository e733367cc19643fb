/**
 * Scales step timeouts with the number of concurrent requests. Downloads on a host share its CPUs and its disk writer,
 * so every step takes longer during a mass unshelve. With a fixed timeout they would all fall back to the ordinary
 * download, which would load the host even more.
 */
export interface HostLoad {
  /** Counts a request as running until the result is disposed. */
  enter(): CountedRequest;
}

interface CountedRequest extends Disposable {
  /**
   * The timeout for each step of this request. It grows with the peak number of other requests that ran concurrently.
   */
  readonly timeoutMs: () => number;
}

const MS_PER_OTHER_REQUEST = 1000;
/** Cap on the added time. A step that exceeds it has stalled, no matter how busy the host is. */
const MAX_ADDED_MS = 150_000;

/** `baseTimeoutMs` is the timeout for a request that runs while the host has no others. */
export function createHostLoad(baseTimeoutMs: number): HostLoad {
  const running = new Set<{ peakOthers: number }>();
  return {
    enter() {
      const request = { peakOthers: 0 };
      running.add(request);
      for (const each of running) each.peakOthers = Math.max(each.peakOthers, running.size - 1);
      return {
        timeoutMs: () => baseTimeoutMs + Math.min(MAX_ADDED_MS, request.peakOthers * MS_PER_OTHER_REQUEST),
        [Symbol.dispose]: () => void running.delete(request),
      };
    },
  };
}
