import type { PackCache, PackStage } from '@quarry/content';
import type { CacheReservation } from '@quarry/download';
import { ImageError } from '@quarry/image';

/**
 * How much to reserve in advance, because in a full cache each increase examines all packs. It is a fraction of what the
 * upload has written, because space that it never uses would evict replicas and keep other uploads out.
 */
const AHEAD = { fraction: 1 / 8, maxBytes: 16 * 2 ** 20 };

/**
 * Wraps the cache so that an upload reserves space for each write, since its size in the cache is not known in advance.
 * A write that does not fit rejects with IMAGE_NO_SPACE.
 */
export function limitUpload(cache: PackCache, reservation: CacheReservation): PackCache {
  /** The bytes that are being written or are staged, which the cache does not count yet. */
  let pendingBytes = 0;
  let heldBytes = 0;
  let totalBytes = 0;
  let growing = Promise.resolve();
  const grow = async (): Promise<void> => {
    if (pendingBytes <= heldBytes) return;
    const aheadBytes = Math.min(AHEAD.maxBytes, Math.floor(totalBytes * AHEAD.fraction));
    for (const bytes of [pendingBytes + aheadBytes, pendingBytes])
      if (await reservation.grow(bytes)) return void (heldBytes = bytes);
    throw new ImageError('IMAGE_NO_SPACE', "the image does not fit in this host's cache. Raise cache.maxBytes");
  };
  const take = (bytes: number): Promise<void> => {
    pendingBytes += bytes;
    totalBytes += bytes;
    growing = growing.then(grow);
    return growing;
  };
  const release = (bytes: number): void => {
    pendingBytes -= bytes;
    heldBytes = Math.max(0, heldBytes - bytes);
    reservation.shrink(heldBytes);
  };

  const limitStage = (stage: PackStage): PackStage => {
    let stagedBytes = 0;
    const append = async (bytes: number, write: () => Promise<void> | undefined): Promise<void> => {
      stagedBytes += bytes;
      await take(bytes);
      await write();
    };
    const end = (): void => {
      release(stagedBytes);
      stagedBytes = 0;
    };
    return {
      append: (buffers, options) =>
        append(
          buffers.reduce((sum, { length }) => sum + length, 0),
          () => stage.append(buffers, options),
        ),
      ...(stage.appendBy && { appendBy: (bytes, ...rest) => append(bytes, () => stage.appendBy?.(bytes, ...rest)) }),
      finish: (descriptor, options) => stage.finish(descriptor, options).finally(end),
      discard: () => stage.discard().finally(end),
    };
  };

  return {
    ...cache,
    stagePack: async (options) => limitStage(await cache.stagePack(options)),
    writePiece: (piece, options) =>
      take(piece.bytes.length)
        .then(() => cache.writePiece(piece, options))
        .finally(() => release(piece.bytes.length)),
  };
}
