import type { BigIntStats } from 'node:fs';
import { fileState, type Abortable } from '@quarry/runtime';

/** The usual size of a qcow2 cluster, and a multiple of each block size of XFS. */
export const BLOCK_BYTES = 65_536;
/** Maximum number of blocks in one call. The kernel locks both files while it shares them, so Glance may wait. */
export const CALL_BLOCKS = 64;

/** One version of a file in the directory. */
export interface FileVersion {
  readonly name: string;
  /** See `stampOf`. */
  readonly stamp: string;
}

export interface BlockPosition extends FileVersion {
  /** The number of a block in the file. */
  readonly block: number;
}

export interface Block {
  /** See `shortDigestAt`. */
  readonly digest: number;
  /** The offset on the disk, in bytes. Absent for a hole. */
  readonly address?: number;
  /** The space that only this block takes. */
  readonly exclusiveBytes: number;
}

/**
 * The files of one directory, as blocks. Laws:
 * - No call changes the content, the inode, the mtime or the ctime of a file, whatever its arguments are.
 * - No file stays open between calls, so the space of a deleted image is free at once.
 * - A call rejects with ENOENT if a file is deleted, with EBUSY if it has changed or is open for writing, and else with the
 *   `code` of the system.
 */
export interface BlockFiles {
  read(from: BlockPosition, count: number, options: Abortable): Promise<readonly Block[]>;
  /** Without a source, blocks of zeros become a hole. Resolves to the measured gain of free space, in bytes. */
  share(source: BlockPosition | undefined, target: BlockPosition, count: number, options: Abortable): Promise<number>;
}

/** A restore from a backup changes the stamp, because it undoes all sharing. A `chown` does not. */
export function stampOf(stats: BigIntStats): string {
  return `${fileState(stats)}-${stats.birthtimeNs}`;
}
