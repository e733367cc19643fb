/** Converts images to packs and back. See ../README.md. */
export { openBlockReader, selectOldChunks } from './block-reader.ts';
export type { BlockReader, BlockReaderDeps } from './block-reader.ts';
export { checkDestination, checkSpace } from './file/destination.ts';
export { createPartFile, type PartFile } from './file/part-file.ts';
export { beginCacheFile, linkCacheFile, type CacheFileOptions } from './file/cache-file.ts';
export { digestRangesOf, imageRuns, offsetInImage } from './image-runs.ts';
export { ImageError, cacheFailure, isTooLarge, type ImageErrorCode } from './image-error.ts';
export { dataBytesOf, hasRun, isAllPresent, packsIn, rangeNeeds } from './image-layout.ts';
export { createDescriptorCache, extentAtOffset, imageSteps, rangeOf } from './image-steps.ts';
export type { ImageRange, ImageStep, StepPart, VerifiedBlock } from './image-steps.ts';
export { digestImage, type DigestedBatch, type DigestedImage } from './ingest/chunk-image.ts';
export { openSparse, type SparseSource } from './ingest/open-sparse.ts';
export { ingestImage, restoreSharedPacks, nextPublishTime } from './ingest/ingest-image.ts';
export { publishRawImage } from './ingest/publish-raw-image.ts';
export type { IngestDeps, IngestOptions, IngestProgress, IngestResult } from './ingest/ingest-image.ts';
export type { ImageSource, IngestReport } from './ingest/ingest-port.ts';
export { imageDefaults } from './options.ts';
export { openBatch, verifyCached, type FileBatch, type OpenBatch } from './range-reader.ts';
export {
  packsUsedOnlyBy,
  removeImage,
  removeOrphanedPacks,
  filterUnusedPacks,
  type RemovedImage,
} from './remove-image.ts';
export {
  bytesInRanges,
  chunksInImage,
  chunksInSets,
  findAbsentRanges,
  selectRanges,
  withoutChunksOf,
} from './select-chunks.ts';
export type { ChunkTest } from './select-chunks.ts';
export { readCachedImage, writeCachedImage, type CachedImageDeps } from './cached-image.ts';
export { createRangeReader, type ReadRange } from './create-range-reader.ts';
export { createCompute, type Compute, type ComputeOptions } from './threads/compute.ts';
export type { DataPart, HashPart } from './threads/hash-tasks.ts';
export { createImageHasher, type ImageHasher } from './threads/image-hasher.ts';
export type { IngestBase } from './ingest/ingest-port.ts';
export { removeOrphanedChunks } from './remove-orphaned-chunks.ts';
