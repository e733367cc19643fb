// Implementations of the ports in memory, for tests.
export { createMemoryImageCatalog } from './memory-image-catalog.ts';
export type { MemoryImageCatalog } from './memory-image-catalog.ts';
export { createMemoryOrigin, MemoryOriginError } from './memory-origin.ts';
export type { MemoryOrigin, MemoryOriginOptions, MemoryOriginErrorCode } from './memory-origin.ts';
export { createMemoryPackStore } from './memory-pack-store.ts';
export { MemoryStoreError } from './memory-store-error.ts';
export type { MemoryStoreErrorCode } from './memory-store-error.ts';
