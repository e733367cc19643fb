/** An image that was cut every 64 KiB. Cluster `i` begins at byte `i * 65536`; only the last one may be shorter. */
import { limits } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId } from '@quarry/content';
import type { ImageFile } from '@quarry/download';
import { ImageError, type ImageRange } from '@quarry/image';
import { CLUSTER_BYTES } from '@quarry/qcow2';
import { createStallWatch, formatDuration, type Abortable, type Clock } from '@quarry/runtime';

/** Returns 32 bytes for each cluster. They are all zero for a cluster of zeros. */
export function digestsOf(
  { imageBytes, packs, extents }: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
): Uint8Array {
  const { digestBytes } = limits;
  const all = new Uint8Array(Math.ceil(imageBytes / CLUSTER_BYTES) * digestBytes);
  for (let i = 0; i < extents.count; i += 1) {
    const pack = packs[extents.packs[i] ?? -1];
    if (pack === undefined) continue;
    const first = (extents.firstChunks[i] ?? 0) * digestBytes;
    const part = descriptorOf(pack).digests.subarray(first, first + (extents.chunkCounts[i] ?? 0) * digestBytes);
    all.set(part, ((extents.offsets[i] ?? 0) / CLUSTER_BYTES) * digestBytes);
  }
  return all;
}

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
  const touch = (): void => void (isWaiting && watch.touch());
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

/** Joins clusters that follow each other. */
function rangesOf(clusters: Uint32Array, imageBytes: number): ImageRange[] {
  const ranges: { from: number; to: number }[] = [];
  for (const cluster of clusters) {
    const from = cluster * CLUSTER_BYTES;
    const to = Math.min(from + CLUSTER_BYTES, imageBytes);
    const last = ranges.at(-1);
    if (last?.to === from) last.to = to;
    else ranges.push({ from, to });
  }
  return ranges;
}
