import { createHash } from 'node:crypto';
import { ftruncateSync, readSync, writeFileSync, writeSync } from 'node:fs';
import type { ImageHash } from '@quarry/content';
import { CLUSTER_BYTES, createClusterMapper, encodeDisk } from '@quarry/qcow2';
import { FROM_DAEMON, FROM_ORIGINAL, PlacerError, refused, ZEROS } from './placer.ts';
import type { ChunkSources } from './placer.ts';

export interface SnapshotJob {
  readonly imageBytes: number;
  readonly hash: ImageHash;
  readonly maxDiskBytes: number;
  /** The path that the raw form will have in `_base`. */
  readonly backingFile: string;
  /** File descriptors: the original image to read, and two empty files to write. */
  readonly originalFd: number | undefined;
  readonly rawFd: number;
  readonly diskFd: number;
}

/**
 * Converts a qcow2 snapshot to raw in one pass, as `qemu-img convert` would. The same buffers are hashed and written,
 * so the raw file is right if the hash is right, whatever the sources of the chunks were. All calls block.
 *
 * The disk equals the one that Nova would create on the raw file, and has no data either. The difference is that it
 * marks all zeros as its own. `qemu-img rebase` skips marked clusters, so it compares only the snapshot's data with the
 * original image, and not the whole size of the flavor.
 */
export interface SnapshotWriter {
  /**
   * Takes the next chunks. `sent` has the bytes of those whose source is FROM_DAEMON.
   * @throws PlacerError PLACER_REFUSED, PLACER_BAD_REQUEST; Qcow2Error; errors of the system
   */
  write(sources: ChunkSources, sent: Uint8Array): void;
  /** Compares the hash, and writes the disk. @throws PlacerError PLACER_WRONG_HASH; errors of the system */
  finish(): void;
}

export function createSnapshotWriter(job: SnapshotJob): SnapshotWriter {
  const { imageBytes, hash, maxDiskBytes, backingFile, originalFd, rawFd, diskFd } = job;
  const mapper = createClusterMapper(imageBytes);
  const hasher = createHash(hash.algorithm);
  const cluster = Buffer.alloc(CLUSTER_BYTES);
  /** 1 for each guest cluster that has data in the raw file. */
  let hasData = new Uint8Array();
  let doneBytes = 0;

  const readOriginal = (number: number, length: number): number => {
    if (originalFd === undefined) throw new PlacerError('PLACER_BAD_REQUEST', 'the request names no original image');
    return readSync(originalFd, cluster, 0, length, number * CLUSTER_BYTES);
  };

  return {
    write(sources, sent) {
      let sentAt = 0;
      for (const source of sources) {
        const length = Math.min(CLUSTER_BYTES, imageBytes - doneBytes);
        if (source === FROM_DAEMON) {
          cluster.fill(0, length).set(sent.subarray(sentAt, sentAt + length));
          sentAt += length;
        } else cluster.fill(0, source === ZEROS ? 0 : readOriginal(source - FROM_ORIGINAL, length));
        hasher.update(cluster.subarray(0, length));
        const guest = mapper.next(cluster);
        if (doneBytes === 0) {
          if (mapper.virtualBytes > maxDiskBytes) throw refused('its disk is larger than that of the flavor');
          hasData = new Uint8Array(Math.ceil(mapper.virtualBytes / CLUSTER_BYTES));
        }
        doneBytes += length;
        if (guest === undefined || source === ZEROS) continue;
        hasData[guest] = 1;
        for (let at = 0; at < CLUSTER_BYTES; )
          at += writeSync(rawFd, cluster, at, CLUSTER_BYTES - at, guest * CLUSTER_BYTES + at);
      }
    },
    finish() {
      if (hasher.digest('hex') !== hash.value)
        throw new PlacerError('PLACER_WRONG_HASH', 'its chunks do not have the hash that Glance reports');
      const { virtualBytes } = mapper;
      ftruncateSync(rawFd, virtualBytes);
      const isZeroed = (guest: number): boolean => hasData[guest] === 0;
      for (const part of encodeDisk({ virtualBytes, backingFile, data: new Uint32Array(), isZeroed }).head) {
        writeFileSync(diskFd, part);
        part.buffer.transfer(0); // the tables of a disk of 1 TiB have 128 MiB
      }
    },
  };
}
