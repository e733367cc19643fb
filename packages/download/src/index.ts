/**
 * download: decides where the next byte of an image comes from. Start at `download.ts` and `states.ts`.
 * - driver.ts runs the states of one download, with resolver.ts and meter.ts.
 * - resolving/ finds the manifest, which counts only if a seeder has signed it.
 * - file/ is the `ImageFile`: a manifest as a file that is filled on demand. cluster-read.ts uses it for the driver.
 * - direct/ reads the origin within the limit.
 * - images/ exchanges records, manifests and descriptors with other hosts, and asks seeders for signatures.
 * - records/ is the table of running and recent downloads. It has an index of its own.
 * - fill-manifest.ts caches the chunks of a manifest without a reader, for seeders and for offers.
 *
 * A download has three states and one stall timer:
 *   resolving   finds the manifest, or waits until a seeder signs the image. Without a signature it goes to `direct`
 *   swarming    reads from the cache what peers send. If that is much slower than the origin, it goes to `direct`
 *   direct      reads the origin. With a manifest it verifies and caches the chunks, and can return to `swarming`
 *
 * Each byte from a peer takes the same way:
 * 1. The caller reads or fills a range (`file/image-file.ts`). That starts a fetch of the absent chunks.
 * 2. The fetch (`file/run-fetch.ts`) copies chunks from other packs of this host, and requests the rest from the swarm.
 * 3. The tracker names a source for each segment, and a transfer thread verifies and writes the chunks.
 * 4. The cache announces each chunk, and the read (`file/read-ranges.ts`) takes it from there.
 *
 * While a guest waits for a short range, background streams and reading ahead (`file/predict-reads.ts`) stop. Such a
 * read also works without the cache (`file/read-uncached.ts`).
 *
 * Each byte from an origin passes `direct/limited-origin.ts`, which applies the limit and the pause. With a manifest,
 * the fetch and the direct read share one request to the origin (`file/origin-pass.ts`).
 *
 * `status`, `explain`, the metrics and the console all read one table (`records/download-table.ts`). It divides the
 * time of each download among causes (`records/attribute-time.ts`).
 */
export { limitedBytes, limitedOrigin, type LimitedOrigin } from './direct/limited-origin.ts';
export {
  createDownload,
  findRawImage,
  findManifest,
  findPublicRawImage,
  findRawImageWhenSigned,
} from './download.ts';
export type { DownloadDeps, ManifestDeps, OpenOptions } from './download.ts';
export type { FetchListener, ImageFile, ImageFileDeps } from './file/file-port.ts';
export { openImageFile } from './file/image-file.ts';
export { chunksOfPiece } from './file/read-uncached.ts';
export type { ChunkCounts } from './file/run-fetch.ts';
export {
  fillFromBlocks,
  fillFromManifest,
  fillFromSwarm,
  type DescribedManifest,
} from './fill-manifest.ts';
export { createClusterImages } from './images/cluster-images.ts';
export { digestOfContent } from './images/digest-of-content.ts';
export type * from './images/images-port.ts';
export type { SignAnswer, SignRequest } from './images/sign-messages.ts';
export { addPacks, addPublicPacks, getDescriptors, listImage } from './resolving/descriptors.ts';
export { findImage, fits, type FindImageDeps, type FoundManifest } from './resolving/find-image.ts';
export { isTrusted, usableRecords, type Trust } from './resolving/usable-records.ts';
export { fillFromBytes } from './file/fill-from-bytes.ts';
export { fillFromCopy } from './file/fill-from-copy.ts';
export type { GlanceTokens } from './images/sign-messages.ts';
