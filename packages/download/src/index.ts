/**
 * download: decides where the next byte of an image comes from. Start at `download.ts` and `states.ts`.
 * - driver.ts runs the states of one download, with resolver.ts and meter.ts.
 * - resolving/ finds the manifest, which counts only if a seeder has signed it.
 * - file/ is the `ImageFile`: a manifest as a file that is filled on demand. cluster-read.ts uses it for the driver.
 * - direct/ reads the origin within the limit.
 * - images/ exchanges records, manifests and descriptors with other hosts, and asks seeders for signatures.
 * - records/ is the table of running and recent downloads. It has an index of its own.
 * - fill-manifest.ts caches the chunks of a manifest that a seeder adopts.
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
