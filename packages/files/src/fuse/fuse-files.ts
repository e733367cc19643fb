import type { Abortable } from '@quarry/runtime';
import type { FuseAttributes } from './fuse-format.ts';

/** The files of a mount. A node is a number below 2 ** 53. It must mean the same file in a later process. */
export interface FuseFiles {
  /** Finds a file in the root directory. */
  lookup(name: string): number | undefined;
  attributes(node: number): FuseAttributes | undefined;
  /** Sets the time of the last change to now. */
  touch(node: number): void;
  /** The first offset from `offset` on that has data, or is in a hole, as in lseek(2). Undefined if there is none. */
  seek(node: number, offset: number, wanted: 'data' | 'hole'): number | undefined;
  /** Returns a promise if the sender must wait before it gets the file. After an error the sender gets EIO. */
  open(node: number, request: FuseRequest): Promise<void> | undefined;
  /**
   * Returns `length` bytes, or all up to the end of the file. The kernel takes fewer bytes for the end of the file, and
   * shows zeros. After an error the reader gets EIO. Bytes that are returned at once may be reused by the next call.
   */
  read(node: number, read: FuseRead): Uint8Array | Promise<Uint8Array>;
}

export interface FuseRequest {
  /** The sender. 0 if it is outside of this process's namespace. */
  readonly thread: number;
  /** How long the request has already waited for earlier servers. */
  readonly waitedMs: number;
  /** Aborts when the sender is killed. */
  readonly killed: Abortable;
}

export interface FuseRead extends FuseRequest {
  readonly offset: number;
  readonly length: number;
  /** Whether no other request waits, so that the call may block for a moment. */
  readonly isAlone: boolean;
}
