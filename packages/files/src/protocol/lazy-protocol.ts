/**
 * The protocol between the daemon and the FUSE server (`quarry fuse`). The lazy file directory contains these files:
 *
 * - `NAME.json` is a `LazyFileInfo`, which the daemon writes atomically. The lazy file exists as long as this file
 *   does.
 * - `NAME.raw` is a hard link to the complete file. The server reads it without involving the daemon.
 * - `NAME.head` contains the first bytes of the file, if its owner requested that. The server also reads it directly.
 * - `NAME.state` and `NAME.packs` contain everything that the daemon needs to fill the file, so that the file survives
 *   the loss of the data directory.
 * - `ID.readers` is the `ReaderReport` of one mount, written by that mount's server.
 *
 * The daemon releases a file by removing `NAME.json`. It must leave `NAME.raw` in place, because a running QEMU keeps
 * its handle open. The server removes `NAME.raw` after the last handle is closed. The directory must be searchable by
 * all users (mode 0771), because QEMU opens files in the mount below it.
 *
 * To read an incomplete file, the server sends `GET /NAME` to the daemon's socket, with a `Range` header that lies
 * within the file. The daemon responds with status 206 and exactly those bytes, waiting for them as long as the client
 * stays connected. After any other response, the server checks for `NAME.raw` and retries until the file's timeout
 * expires.
 */
import { createHash } from 'node:crypto';
import { dirname, join } from 'node:path';

export interface LazyFileInfo {
  readonly bytes: number;
  /** A read fails with EIO if its data does not arrive within this time. */
  readonly timeoutMs: number;
  /** Holes in ascending order. Zeros that are not listed here count as data. */
  readonly holes: readonly Hole[];
}

/** A range that contains only zeros. `to` is exclusive. */
export type Hole = readonly [from: number, to: number];

export interface LazyRange {
  readonly name: string;
  readonly offset: number;
  readonly length: number;
}

export const maxLazyRangeBytes: number = 2 ** 20;

/** A lazy file's name is its manifest ID: 32 bytes in hexadecimal. */
export const isLazyName = (name: string): boolean => /^[0-9a-f]{64}$/.test(name);

/** Returns the lazy file directory for Nova's instances directory. */
export const novaLazyDirectory = (instancesPath: string): string => join(instancesPath, '_base', 'quarry');
export const lazyInfoPath = (directory: string, name: string): string => join(directory, `${name}.json`);
export const lazyRawPath = (directory: string, name: string): string => join(directory, `${name}.raw`);
export const lazyHeadPath = (directory: string, name: string): string => join(directory, `${name}.head`);
export const lazyPacksPath = (directory: string, name: string): string => join(directory, `${name}.packs`);
export const lazyStatePath = (directory: string, name: string): string => join(directory, `${name}.state`);
export const readerReportPath = (directory: string, mountPath: string): string =>
  join(directory, `${createHash('sha256').update(mountPath).digest('hex').slice(0, 16)}.readers`);
/** Returns the mount point of `quarry fuse`, in which each lazy file appears under its name. */
export const lazyMountPath = (directory: string): string => join(directory, 'lazy');
export const lazySocketPath = (controlSocket: string): string => join(dirname(controlSocket), 'lazy.sock');
