import type { Abortable } from '@quarry/runtime';
import type { FuseAttributes } from './fuse-format.ts';

/**
 * The files of a mount. A node is a FUSE node ID below 2 ** 53, and must identify the same file after a server restart.
 */
export interface FuseFiles {
  /** Looks up a file in the root directory. */
  lookup(name: string): number | undefined;
  attributes(node: number): FuseAttributes | undefined;
  /** Sets the modification time to the current time. */
  touch(node: number): void;
  /**
   * Returns the first offset at or after `offset` that is in a region of the `wanted` kind, as in lseek(2). Returns
   * undefined if there is none.
   */
  seek(node: number, offset: number, wanted: 'data' | 'hole'): number | undefined;
  /** Returns a promise if the caller of open(2) must wait for the file. On error, that caller receives EIO. */
  open(node: number, request: FuseRequest): Promise<void> | undefined;
  /**
   * Returns `length` bytes, or fewer only at the end of the file: the kernel treats a short read as end of file and
   * fills the rest with zeros. On error, the reader receives EIO. A buffer that is returned synchronously can be reused
   * by the next call.
   */
  read(node: number, read: FuseRead): Uint8Array | Promise<Uint8Array>;
}

export interface FuseRequest {
  /** ID of the thread that sent the request, or 0 if it is outside this process's PID namespace. */
  readonly thread: number;
  /** How long the request has already been pending under previous server processes. */
  readonly waitedMs: number;
  /** Aborted when the process that sent the request is killed. */
  readonly killed: Abortable;
}

export interface FuseRead extends FuseRequest {
  readonly offset: number;
  readonly length: number;
  /** Whether this is the only pending request, in which case the call is allowed to block briefly. */
  readonly isOnlyRequest: boolean;
}
