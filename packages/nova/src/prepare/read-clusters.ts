import type { ImageFile } from '@quarry/download';
import { ImageError } from '@quarry/image';
import { createStallWatch, formatDuration, type Abortable, type Clock } from '@quarry/runtime';
import { rangesOf } from './compare-disks.ts';

/**
 * Yields the bytes of these clusters in this order. A buffer is valid until the next one is requested.
 * @throws ImageError IMAGE_STALLED if no host of the cluster receives the image for `stallMs`; as `ImageFile.read`
 */
export async function* readClusters(
  file: ImageFile,
  clusters: Uint32Array,
  { clock, stallMs, signal }: Abortable & { readonly clock: Clock; readonly stallMs: number },
): AsyncGenerator<Uint8Array, void, undefined> {
  const stalled = new AbortController();
  const message = `received no data of the image from other hosts for ${formatDuration(stallMs)}`;
  const onStall = (): void => stalled.abort(new ImageError('IMAGE_STALLED', message, { canRetry: true }));
  const watch = createStallWatch(clock, stallMs, onStall);
  let isWaiting = true;
  const touch = (): void => {
    if (isWaiting) watch.touch();
  };
  const listener = { onBytes: touch, onSpread: touch, onQueued: touch, onCounts: touch };
  const ranges = rangesOf(clusters, file.manifest.imageBytes);
  try {
    touch();
    for await (const bytes of file.read(ranges, { ...listener, signal: AbortSignal.any([signal, stalled.signal]) })) {
      isWaiting = false;
      watch.pause();
      yield bytes;
      file.recycle(bytes);
      isWaiting = true;
      touch();
    }
  } finally {
    watch.stop();
  }
}
