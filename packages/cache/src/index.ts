/** On-disk cache for packs and image records. See ../README.md. */
export { createDiskCache } from './disk-cache.ts';
export type { DiskCache } from './disk-cache.ts';
export { cacheDefaults } from './cache-settings.ts';
export type { CacheOptions } from './cache-settings.ts';
export type { DiskImageCatalog } from './disk-image-catalog.ts';
export type { DiskPackCache } from './disk-pack-cache.ts';
export { openOptionalCache } from './optional-cache.ts';
export { CacheError } from './errors.ts';
export type { CacheErrorCode } from './errors.ts';
export { readImageDirectories } from './image-directories.ts';
export { readPinReasons } from './read-pin-reasons.ts';
export { findOtherFormat, type OtherFormat } from './cache-directory.ts';
