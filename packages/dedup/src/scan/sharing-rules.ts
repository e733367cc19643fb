/** Decides which chunks a cluster stores for an image. See "Replicas of shelved snapshots" in docs/reference/caches.md. */
import { unionOf, without, type ChunkKeys } from './chunk-keys.ts';

export interface ImageChunks {
  /** The chunks of the file in Glance. */
  readonly file: ChunkKeys;
  /** The chunks of the raw image. Undefined if it reuses the file's chunks, or if the file could not be converted. */
  readonly converted: ChunkKeys | undefined;
}

/**
 * A replica host stores the raw image of a base image. The host that shelves may also have the base image's compressed
 * file, but nothing keeps that file cached, so the estimate does not rely on it.
 */
export function diskChunksOf({ file, converted }: ImageChunks): ChunkKeys {
  return converted ?? file;
}

/**
 * Returns the chunks of one replica, which contains both the snapshot's file and its raw image. Every snapshot shares
 * the chunks of all public images. Only the uploaded file borrows from a private base image, so the raw image of a
 * compressed snapshot contains that image's chunks again. Snapshots never share chunks with each other.
 */
export function replicaChunksOf(
  { file, converted }: ImageChunks,
  publicChunks: ChunkKeys,
  baseChunks: ChunkKeys,
): ChunkKeys {
  const ofFile = without(file, publicChunks, baseChunks);
  return converted ? unionOf([ofFile, without(converted, file, publicChunks)]) : ofFile;
}
