// In-memory implementations of the ports, for tests.
export { createMemoryImageCatalog } from './memory-image-catalog.ts';
export type { MemoryImageCatalog } from './memory-image-catalog.ts';
export { createMemoryOrigin, MemoryOriginError } from './memory-origin.ts';
export type { MemoryOrigin, MemoryOriginOptions, MemoryOriginErrorCode } from './memory-origin.ts';
export { createMemoryPackCache } from './memory-pack-cache.ts';
export { MemoryCacheError } from './memory-cache-error.ts';
export type { MemoryCacheErrorCode } from './memory-cache-error.ts';
