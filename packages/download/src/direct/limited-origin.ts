import type { OriginReadLimiter, Origin, OriginImage, OriginRead } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

/** The subset of the `Origin` interface that a download uses. */
export type OriginReader = Pick<Origin, 'kind' | 'open' | 'canRange'> & Pick<LimitOptions, 'caller'>;

interface LimitOptions extends AbortOptions {
  /** Identifies the client on whose behalf the origin is read. Waiting clients are served round-robin. */
  readonly caller?: string | undefined;
  /** Called when the read starts or stops waiting on the origin rate limit. */
  readonly onQueued?: ((isQueued: boolean) => void) | undefined;
  /**
   * Called when the read acquires a slot in the limiter. Calling `release` frees the slot but keeps the stream open.
   * The read then waits for a new slot before it forwards more data.
   */
  readonly onSlot?: ((release: () => void) => void) | undefined;
}

export interface LimitedOrigin extends OriginReader {
  readonly isLimited: true;
  open(image: OriginImage, options?: Parameters<Origin['open']>[1] & LimitOptions): AsyncIterable<Uint8Array>;
}

/**
 * Roughly how far the store runs ahead of a limited read: the blocks that this process has received, and the socket
 * buffers. Unless that is counted, reads that start together exceed the limit by this much each.
 */
const IN_FLIGHT_BYTES = 512 * 1024;

/**
 * Wraps an origin so that the cluster-wide rate limit and the operator's pause apply to every byte, including bytes
 * that the origin skips to reach an offset. An origin that is already limited is returned unchanged.
 */
export function limitedOrigin<Opened extends OriginReader>(
  origin: Opened,
  reads: Pick<OriginReadLimiter, 'openOriginRead'>,
): LimitedOrigin & Opened {
  if ('isLimited' in origin) return origin as LimitedOrigin & Opened;
  const open: LimitedOrigin['open'] = (image, options = {}) => {
    const { offset = 0, length = image.imageBytes - offset } = options;
    return limitedBytes(reads, { caller: origin.caller, ...options, length }, (take, onPause) => {
      const onSkip = (bytes: number): Promise<void> => take(bytes).then(() => options.onSkip?.(bytes));
      return origin.open(image, { ...options, onSkip, onPause });
    });
  };
  return { ...origin, isLimited: true, open };
}

/**
 * Opens an origin stream once the limiter grants a read slot, and forwards the data at the permitted rate. If the
 * stream's `length` is known, the bytes in flight are counted when the store sends them instead of when they arrive.
 */
export async function* limitedBytes(
  reads: Pick<OriginReadLimiter, 'openOriginRead'>,
  { signal, onQueued, onSlot, caller, length = 0 }: LimitOptions & { readonly length?: number },
  open: (
    take: (bytes: number) => Promise<void>,
    onPause: (pause: Promise<void>) => Promise<void>,
  ) => AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, undefined> {
  const queued = <T>(waiting: () => Promise<T>): Promise<T> => {
    onQueued?.(true);
    return waiting().finally(() => onQueued?.(false));
  };
  let read: OriginRead | undefined;
  let isTaking = false;
  const release = (): void => {
    if (isTaking) return;
    read?.release();
    read = undefined;
  };
  const take = (bytes: number): Promise<void> =>
    queued(async () => {
      read ??= await reads.openOriginRead({ signal, caller });
      isTaking = true;
      await read.take(bytes, { signal }).finally(() => (isTaking = false));
    });
  const acquire = (): Promise<OriginRead> => queued(() => reads.openOriginRead({ signal, caller }));
  const onPause = async (pause: Promise<void>): Promise<void> => {
    release();
    await pause;
    read = await acquire();
  };
  read = await acquire();
  onSlot?.(release);
  let receivedBytes = 0;
  let aheadBytes = 0;
  try {
    signal?.throwIfAborted();
    for await (const bytes of open(take, onPause)) {
      receivedBytes += bytes.length;
      // Catch up gradually, so that no block waits more than twice as long as usual.
      const inFlightBytes = Math.max(0, Math.min(IN_FLIGHT_BYTES, receivedBytes, length - receivedBytes));
      await take(bytes.length + inFlightBytes - aheadBytes);
      aheadBytes = inFlightBytes;
      const endWait = read?.awaitConsumer?.(bytes.length);
      yield bytes;
      endWait?.();
    }
  } finally {
    release();
  }
}
