/**
 * download: decides where the next byte of an image comes from. Start at `download.ts` and `states.ts`.
 * - driver.ts runs the states of one download, with resolver.ts and meter.ts.
 * - resolving/ finds the manifest, which counts only if a trusted seeder has signed it.
 * - swarming/ gets chunks into the store while the store is read.
 * - direct/ reads the origin within the limit.
 * - images/ exchanges records, manifests and descriptors with other hosts, and asks seeders for signatures.
 * - fetch-image.ts and chunked-image.ts open downloads for files and for prepared disks.
 * - fill-manifest.ts stores the chunks of a manifest that a seeder adopts.
 */
export { openChunkedImage, openDescriptors } from './chunked-image.ts';
export { limitedBytes, limitedOrigin, type LimitedOrigin } from './direct/limited-origin.ts';
export {
  createDownload,
  findGuestView,
  findGuestViewOf,
  findManifest,
  findPublicView,
  findSignedImage,
} from './download.ts';
export type { DownloadDeps, ManifestDeps, OpenOptions } from './download.ts';
export { fetchImage, findWhenSigned, type FetchImageDeps } from './fetch-image.ts';
export { fillFromBlocks, fillFromManifest, fillFromSwarm, type DescribedManifest } from './fill-manifest.ts';
export { createClusterImages } from './images/cluster-images.ts';
export type * from './images/images-port.ts';
export type { SignAnswer, SignRequest } from './images/sign-messages.ts';
export { getDescriptors } from './resolving/descriptors.ts';
export { findImage, fits, type FoundManifest } from './resolving/find-image.ts';
export type { ChunkCounts } from './swarming/fetch-chunks.ts';
export { isTrusted, usableRecords, type Trust } from './resolving/usable-records.ts';
