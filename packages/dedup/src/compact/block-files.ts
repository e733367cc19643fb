import type { BigIntStats } from 'node:fs';
import { fileState, type Abortable } from '@quarry/runtime';

/** The usual qcow2 cluster size, and a multiple of every XFS block size. */
export const BLOCK_BYTES = 65_536;
/**
 * Maximum number of blocks per call. Kept small because the kernel locks both files during a deduplication call, which
 * can block Glance.
 */
export const CALL_BLOCKS = 64;

/** Identifies one version of a file in the directory. */
export interface FileVersion {
  readonly name: string;
  /** Identifies this version of the file. See `stampOf`. */
  readonly stamp: string;
}

export interface BlockPosition extends FileVersion {
  /** Block number within the file. */
  readonly block: number;
}

export interface Block {
  /** 53 bits of the block's digest. See `shortDigestAt`. */
  readonly digest: number;
  /** Physical offset on the disk, in bytes. Absent for a hole. */
  readonly address?: number;
  /** Disk space that this block does not share with any other block. */
  readonly exclusiveBytes: number;
}

/**
 * Block-level access to the files in one directory. Implementations must guarantee the following:
 * - No call changes a file's contents, inode, mtime or ctime, regardless of its arguments.
 * - No file stays open between calls, so the space of a deleted image is freed immediately.
 * - A call rejects with ENOENT if a file has been deleted, with EBUSY if it has changed or is open for writing, and
 *   otherwise with the system error's `code`.
 */
export interface BlockFiles {
  read(from: BlockPosition, count: number, options: Abortable): Promise<readonly Block[]>;
  /**
   * Makes the target blocks share storage with the source blocks. Without a source, turns zero blocks into a hole.
   * Resolves to the measured increase in free space, in bytes.
   */
  share(source: BlockPosition | undefined, target: BlockPosition, count: number, options: Abortable): Promise<number>;
}

/**
 * Returns a string that identifies one version of a file. The stamp changes if the file is restored from a backup,
 * because that undoes all block sharing. It does not change on `chown`.
 */
export function stampOf(stats: BigIntStats): string {
  return `${fileState(stats)}-${stats.birthtimeNs}`;
}
