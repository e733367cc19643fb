import { once } from 'node:events';
import type { ImageHash } from '@quarry/content';
import { createBufferAllocator } from '@quarry/runtime';
import type { GlanceImage, ImageService, PendingImage } from '../../../src/ports.ts';

/**
 * An image service that stores entire images in memory, so that tests can check that published images are correct and
 * unconfirmed images are discarded.
 */
export interface IngestingImages extends ImageService {
  readonly published: Map<string, { readonly image: PendingImage; readonly bytes: Buffer; readonly hash: ImageHash }>;
  /** Number of ingests in progress. */
  readonly ingesting: number;
  /** Whether the gateway has reported that an ingest blocks its upload. */
  isBlocking: boolean;
  readonly begun: PendingImage[];
  readonly forgotten: GlanceImage[];
  /** Called for each block. Can block or throw to simulate a slow or failing ingest. */
  onBlock: (seenBytes: number) => void | Promise<void>;
  onForget: () => Promise<void>;
}

export function createIngestingImages(): IngestingImages {
  const published: IngestingImages['published'] = new Map();
  let ingesting = 0;
  const images: IngestingImages = {
    published,
    isBlocking: false,
    begun: [],
    forgotten: [],
    get ingesting() {
      return ingesting;
    },
    onBlock: () => {},
    onForget: async () => {},
    async open() {
      throw new Error('no host has the image');
    },
    async ingest(image, read, { confirm, uploader, signal }) {
      void uploader.overdue.then((cause) => (images.isBlocking ||= cause === 'blocked'));
      ingesting += 1;
      images.begun.push(image);
      try {
        const blocks: Uint8Array[] = [];
        let imageBytes = 0;
        const aborted = once(signal, 'abort').then(() => Promise.reject(signal.reason as Error));
        aborted.catch(() => {});
        const reader = read(createBufferAllocator({ bufferBytes: 65_536 }).openPool())[Symbol.asyncIterator]();
        for (;;) {
          signal.throwIfAborted();
          const { done, value } = await Promise.race([reader.next(), aborted]);
          if (done) break;
          await images.onBlock(imageBytes);
          blocks.push(Buffer.from(value));
          imageBytes += value.length;
        }
        const hash = await confirm(imageBytes);
        published.set(image.ref, { image, hash, bytes: Buffer.concat(blocks) });
      } finally {
        ingesting -= 1;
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
