/** Downloads images from the local cache, peers or the origin. See ../README.md. */
export { limitedBytes, limitedOrigin, type LimitedOrigin } from './direct/limited-origin.ts';
export {
  createDownload,
  findRawImage,
  findManifest,
  borrowsPacks,
  findPrivateBase,
  findPublicRawImage,
  findRawImageWhenSigned,
} from './download.ts';
export type { DownloadDeps, ManifestDeps, OpenOptions } from './download.ts';
export type { CacheReservation, FetchListener, ImageFile, ImageFileDeps, ReserveCache } from './file/file-port.ts';
export { openImageFile } from './file/image-file.ts';
export { chunksOfPiece } from './file/read-uncached.ts';
export type { FetchByteCounts } from './file/run-fetch.ts';
export {
  fillFromBlocks,
  fillFromManifest,
  fillFromSwarm,
  type DescribedManifest,
} from './fill-manifest.ts';
export { signedRecord } from './images/blob-messages.ts';
export { createClusterImages } from './images/cluster-images.ts';
export { digestOfContent } from './images/digest-of-content.ts';
export type * from './images/images-port.ts';
export type { SignAnswer, SignRequest } from './images/sign-messages.ts';
export { addPacks, addSharedPacks, getDescriptors, addToCatalog } from './resolving/descriptors.ts';
export { findImage, matchesManifest, type FindImageDeps, type FoundManifest } from './resolving/find-image.ts';
export { isTrusted, usableRecords, type Trust } from './resolving/usable-records.ts';
export { fillFromBytes } from './file/fill-from-bytes.ts';
export { fillFromLocalFile } from './file/fill-from-local-file.ts';
export type { GlanceTokens } from './images/sign-messages.ts';
