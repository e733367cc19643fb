/**
 * Packs and images on disk. `disk-cache.ts` opens a directory with everything in it. FORMAT.md describes the files.
 *
 * The ports
 *   disk-pack-cache     PackCache. `open-cache-parts` opens the parts below, and `cache-parts` lists them
 *   disk-image-catalog  ImageCatalog
 *   optional-cache      both, for a daemon that continues if the disk fails. `disk-watch` notices that
 * What the cache knows
 *   pack-table          all packs, in memory. `present-chunks`: which chunks of a pack are here
 *   pack-record         the saved state of a pack. `descriptor-files`: which chunks belong to it
 *   pack-source         in which file each chunk of a pack lies
 *   chunk-index         finds the packs of a chunk
 *   pins-and-references packs that must not be evicted
 *   compared-chunks     chunks that need no hash before they are copied
 * Writing
 *   pack-lifecycle      adds and removes packs
 *   piece-writer        writes pieces from peers
 *   pack-stage          collects the chunks of a new pack in a file
 *   keep-staged         turns such a file into a pack
 *   image-files         files of whole images, in which chunks arrive. `complete-image` copies the other chunks
 *   pack-marks          the order of writes that survives a crash. `sync-batcher` decides when to sync
 * Reading
 *   pack-reader         reads chunks. `raw-reader` finds their bytes, `source-files` reads finished image files
 *   chunk-files         gives file handles to the thread that sends and receives segments
 * Upkeep
 *   recover-packs (at the start), evict-packs, discard-packs, verify-packs, free-space, image-sweeper
 *   leave-source        drops or copies a pack whose source file goes away
 * Tools
 *   cache-directory (paths), database and database-keys (LevelDB), handle-pool (open files), calls (closing, locks)
 */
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
export { findNewerFormat } from './cache-directory.ts';
