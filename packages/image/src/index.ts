/**
 * image: images to packs and back. Uses only ports.
 * - ingest/ cuts an image into chunks, stores them and publishes the image.
 * - fetch/ finds an image and gets its chunks onto this host.
 * - file/ writes a fetched image to a file.
 * - stream/ reads an image in order while it is fetched, for the gateway.
 * - threads/ hashes, compresses and copies on other threads.
 */
export type { ChunkReaderDeps } from './chunk-reader.ts';
export { openSharedRead } from './fetch/await-turn.ts';
export type { Trust } from './fetch/choose-record.ts';
export { fetchImage } from './fetch/fetch-image.ts';
export type {
  FetchedImage,
  FetchImageDeps,
  FetchImageOptions,
  FetchImageProgress,
  FetchImageReport,
} from './fetch/fetch-image.ts';
export { originPieceSource } from './fetch/origin-piece-source.ts';
export { planFetch, type FetchPlan, type LocalCopy, type PackCopies } from './fetch/plan-fetch.ts';
export { checkRoom, findDestination } from './file/destination.ts';
export { createPartFile, type PartFile } from './file/part-file.ts';
export { handOverImage, rebuildImage, sendImage } from './file/rebuild-image.ts';
export type { RebuildDeps, RebuildOptions, RebuildProgress, RebuildReport } from './file/rebuild-image.ts';
export { ImageError, type ImageErrorCode } from './image-error.ts';
export { dataBytesOf } from './image-layout.ts';
export { digestImage, type DigestedBatch, type DigestedImage } from './ingest/cut-image.ts';
export { ingestFromOrigin, openSparse } from './ingest/ingest-from-origin.ts';
export type { OriginIngestOptions, SparseSource } from './ingest/ingest-from-origin.ts';
export { ingestImage } from './ingest/ingest-image.ts';
export type {
  ImageSource,
  IngestDeps,
  IngestOptions,
  IngestProgress,
  IngestReport,
  IngestResult,
  IngestedData,
} from './ingest/ingest-image.ts';
export { imageDefaults } from './options.ts';
export { packsUsedOnlyBy, removeImage, removeUnnamedPacks, type RemovedImage } from './remove-image.ts';
export { openChunkedImage, type ChunkedImage } from './stream/chunked-image.ts';
export { findManifest, openImage } from './stream/open-image.ts';
export type { StreamedImage, OpenImageDeps, OpenImageOptions, OpenTarget } from './stream/open-image.ts';
export type { StreamDeps } from './stream/stream-image.ts';
export { createCompute, type Compute, type ComputeOptions } from './threads/compute.ts';
