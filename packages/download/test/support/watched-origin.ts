import type { Origin } from '@quarry/content';
import { CodedError } from '@quarry/runtime';

export interface WatchedOrigin extends Origin {
  /** Total bytes that the origin has sent. */
  readonly sentBytes: number;
  readonly reads: readonly { readonly offset: number; readonly length: number }[];
}

/** Wraps an origin to record its reads. */
export function watchOrigin(origin: Origin): WatchedOrigin {
  const reads: { readonly offset: number; readonly length: number }[] = [];
  let sentBytes = 0;
  return {
    ...origin,
    reads,
    get sentBytes() {
      return sentBytes;
    },
    async *open(image, options = {}) {
      const { offset = 0, length = image.imageBytes - offset } = options;
      reads.push({ offset, length });
      for await (const buffer of origin.open(image, options)) {
        sentBytes += buffer.length;
        yield buffer;
      }
    },
  };
}

/** Creates an origin that is configured but unreachable. */
export function createBrokenOrigin(): Origin {
  const refuse = (): never => {
    throw new CodedError('ORIGIN_UNAVAILABLE', 'connection refused', { canRetry: true });
  };
  return {
    kind: 'broken',
    describe: async () => refuse(),
    list: refuse,
    open: refuse,
    canRange: () => true,
    async close() {},
  };
}
