/**
 * Packs and images on disk.
 *   disk-store          opens a directory with everything in it
 *   disk-pack-store     the port PackStore. `pack-engine` lists its parts
 *   disk-image-catalog  the port ImageCatalog
 *   pack-marks          the order of writes that survives a crash
 */
export { createDiskStore, storeDefaults } from './disk-store.ts';
export type { DiskStore, StoreOptions } from './disk-store.ts';
export type { DiskImageCatalog } from './disk-image-catalog.ts';
export type { DiskPackStore } from './disk-pack-store.ts';
export { StoreError } from './errors.ts';
export type { StoreErrorCode } from './errors.ts';
