import type { BytesBySource } from '@quarry/console';
import type { ImageRecord } from '@quarry/content';
import { openChunkedImage } from '@quarry/image';
import type { ChunkedImage, StreamDeps } from '@quarry/image';
import { CLUSTER_BYTES, encodeDisk, Qcow2Error, readClusterMap } from '@quarry/qcow2';
import type { Waiting } from '@quarry/runtime';
import type { BaseDigests } from './base-digests.ts';
import { planDisk } from './decide.ts';

export interface DiskMakerDeps extends StreamDeps {
  readonly baseDigests: Pick<BaseDigests, 'find'>;
}

export interface DiskRequest {
  /** The signed record of the snapshot, which the caller has decided to trust. */
  readonly record: ImageRecord;
  /** The original image as this host has it in `_base`: raw. */
  readonly basePath: string;
}

export interface MadeDisk {
  /** A qcow2 file with the original image as its backing file, from front to back. Can be read once. */
  readonly bytes: AsyncIterable<Uint8Array>;
  readonly fileBytes: number;
  /** Bytes of the disk that differ from the original image and are not zeros. */
  readonly changedBytes: number;
  /** Sources of the snapshot, after `bytes` was read. Data that the original image has counts as local. */
  bytesBySource(): BytesBySource;
}

/**
 * Makes the disk of which the snapshot was taken. Fetches only chunks that differ from the original image. The signal
 * also ends `bytes`.
 * @throws Qcow2Error QCOW2_UNSUPPORTED, as `openChunkedImage`, and the system's error if `basePath` cannot be read
 */
export async function makeDisk(
  deps: DiskMakerDeps,
  { record, basePath }: DiskRequest,
  { signal }: Waiting,
): Promise<MadeDisk> {
  const snapshot = await openChunkedImage(deps, record, { signal });
  if (!snapshot) throw new Qcow2Error('QCOW2_UNSUPPORTED', `the snapshot ${record.ref} is compressed`);
  const [map, original] = await Promise.all([
    readClusterMap((clusters) => readClusters(snapshot, clusters), record.imageBytes),
    deps.baseDigests.find(basePath, { signal }),
  ]);
  const { data, chunks, zeroed } = planDisk(map, snapshot.digests, original);
  const { virtualBytes } = map;
  const { head, fileBytes } = encodeDisk({ virtualBytes, backingFile: basePath, backingFormat: 'raw', data, zeroed });
  return {
    bytes: diskBytes(head, fileBytes, snapshot, chunks),
    fileBytes,
    changedBytes: fileBytes - head.length,
    bytesBySource() {
      const { peer, seeder } = snapshot.fetched;
      return { local: Math.max(0, record.imageBytes - peer - seeder), peer, seeder, origin: 0 };
    },
  };
}

async function readClusters(snapshot: ChunkedImage, clusters: readonly number[]): Promise<Uint8Array> {
  const bytes = new Uint8Array(clusters.length * CLUSTER_BYTES);
  let at = 0;
  for await (const part of snapshot.read(Uint32Array.from(clusters))) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

async function* diskBytes(
  head: Uint8Array,
  fileBytes: number,
  snapshot: ChunkedImage,
  chunks: Uint32Array,
): AsyncGenerator<Uint8Array, void, undefined> {
  yield head;
  let leftBytes = fileBytes - head.length;
  for await (const part of snapshot.read(chunks)) {
    leftBytes -= part.length;
    yield part;
  }
  // The file of the snapshot may end within its last cluster.
  if (leftBytes > 0) yield new Uint8Array(leftBytes);
}
