import { createHash } from 'node:crypto';
import { once } from 'node:events';
import type { GlanceImage, ImageService, PendingImage } from '../../../src/ports.ts';

/** Keeps whole images in memory. Published ones must be right, and unconfirmed ones must be gone. */
export interface TakingImages extends ImageService {
  readonly published: Map<string, { readonly image: PendingImage; readonly bytes: Buffer }>;
  /** How many ingests are under way. */
  readonly taking: number;
  readonly begun: PendingImage[];
  readonly forgotten: GlanceImage[];
  /** Runs at each block; may wait or throw. */
  onBlock: (seenBytes: number) => void | Promise<void>;
  onForget: () => Promise<void>;
}

export function createTakingImages(): TakingImages {
  const published: TakingImages['published'] = new Map();
  let taking = 0;
  const images: TakingImages = {
    published,
    begun: [],
    forgotten: [],
    get taking() {
      return taking;
    },
    onBlock: () => {},
    onForget: async () => {},
    async open() {
      throw new Error('no host knows the image');
    },
    async take(image, bytes, { algorithm, confirm, signal }) {
      taking += 1;
      images.begun.push(image);
      try {
        const hash = createHash(algorithm);
        const blocks: Uint8Array[] = [];
        let imageBytes = 0;
        const aborted = once(signal, 'abort').then(() => Promise.reject(signal.reason as Error));
        aborted.catch(() => {});
        const reader = bytes[Symbol.asyncIterator]();
        for (;;) {
          signal.throwIfAborted();
          const { done, value } = await Promise.race([reader.next(), aborted]);
          if (done) break;
          await images.onBlock(imageBytes);
          hash.update(value);
          blocks.push(Buffer.from(value));
          imageBytes += value.length;
        }
        await confirm({ imageBytes, hash: { algorithm, value: hash.digest('hex') } });
        published.set(image.ref, { image, bytes: Buffer.concat(blocks) });
      } finally {
        taking -= 1;
      }
    },
    async forget(image) {
      images.forgotten.push(image);
      await images.onForget();
    },
    limit: (bytes) => bytes,
  };
  return images;
}
