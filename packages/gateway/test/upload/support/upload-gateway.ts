import { silentLogger, systemClock, type Clock } from '@quarry/runtime';
import { createGateway, type Gateway, type GatewayObserver, type GatewayOptions } from '../../../src/index.ts';
import { createIngestingImages, type IngestingImages } from './ingesting-images.ts';
import { startUploadGlance, type UploadGlance } from './upload-glance.ts';
import { uploadLikeNova, type RawResponse } from './upload-like-nova.ts';

export type Uploaded = Parameters<GatewayObserver['uploaded']>[0];

/** A test gateway between a fake Nova and a fake Glance. */
export interface UploadGateway {
  readonly glance: UploadGlance;
  readonly images: IngestingImages;
  readonly gateway: Gateway;
  readonly url: string;
  /** Resolves to the result of the first upload, including whether the image was cached (`seeded`). */
  readonly uploaded: () => Promise<Uploaded>;
  readonly put: (id: string, bytes: number, headers?: Record<string, string>) => Promise<RawResponse>;
  readonly close: () => Promise<void>;
}

export async function startUploadGateway(
  options: Partial<GatewayOptions> & {
    readonly clock?: Clock;
  } = {},
): Promise<UploadGateway> {
  const glance = await startUploadGlance();
  const images = createIngestingImages();
  const ended = Promise.withResolvers<Uploaded>();
  const observer: GatewayObserver = { answered: () => {}, served: () => {}, uploaded: (entry) => ended.resolve(entry) };
  const { clock = systemClock, ...tuning } = options;
  const gateway = createGateway(
    { images, observer, clock, logger: silentLogger },
    // A busy machine could exceed these two defaults.
    { continueMs: 3_600_000, publishMs: 3_600_000, ...tuning, glance: { url: glance.url } },
  );
  const { port } = await gateway.listen({ host: '127.0.0.1', port: 0 });
  const url = `http://127.0.0.1:${port}`;
  return {
    glance,
    images,
    gateway,
    url,
    uploaded: () => ended.promise,
    put: (id, bytes, headers = {}) =>
      uploadLikeNova({ url, path: `/v2/images/${id}/file`, headers, bytes: blocks(bytes) }),
    async close() {
      await gateway.close({ graceMs: 0 });
      await glance.stop();
    },
  };
}

/** Yields `bytes` bytes in blocks, by default of 64 KiB. Adjacent 64 KiB blocks have different content. */
export function* blocks(bytes: number, blockBytes = 65_536): Generator<Buffer> {
  for (let at = 0; at < bytes; at += blockBytes) {
    yield Buffer.alloc(Math.min(blockBytes, bytes - at), (at >> 16) + 1);
  }
}
