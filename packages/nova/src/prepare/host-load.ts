/**
 * The downloads of a host share its processors and its writer, so each step takes longer in a mass unshelve. A fixed
 * timeout would then give all of them the ordinary download, which makes the host busier still.
 */
export interface HostLoad {
  /** Counts a request until the result is disposed. */
  enter(): CountedRequest;
}

interface CountedRequest extends Disposable {
  /** The timeout for each step of this request. It grows with the largest number of requests that ran beside it. */
  readonly timeoutMs: () => number;
}

const MS_PER_OTHER_REQUEST = 1000;
/** A step that takes this much longer has stalled, however busy the host is. */
const MAX_ADDED_MS = 150_000;

/** `aloneMs`: the timeout for a request that has the host to itself. */
export function createHostLoad(aloneMs: number): HostLoad {
  const running = new Set<{ peakOthers: number }>();
  return {
    enter() {
      const request = { peakOthers: 0 };
      running.add(request);
      for (const each of running) each.peakOthers = Math.max(each.peakOthers, running.size - 1);
      return {
        timeoutMs: () => aloneMs + Math.min(MAX_ADDED_MS, request.peakOthers * MS_PER_OTHER_REQUEST),
        [Symbol.dispose]: () => void running.delete(request),
      };
    },
  };
}
