/**
 * What the daemon and the server `quarry fuse` agree on. These files are in the directory of lazy files:
 *
 * - `NAME.json` is a `LazyFileInfo`. The daemon writes it atomically. The lazy file exists as long as this file does.
 * - `NAME.raw` is a hard link to the complete file. A server reads it without the daemon.
 * - `NAME.head` has the first bytes of the file, if its owner wants that. A server reads it without the daemon, too.
 * - `NAME.state` and `NAME.packs` are all that the daemon needs to fill the file, so it outlasts the data directory.
 * - `ID.readers` is the `ReaderReport` of one mount. Its server writes it.
 *
 * The daemon releases a file by removing `NAME.json`. It must leave `NAME.raw` in the directory, because
 * a running QEMU keeps its handle. The server removes `NAME.raw` after the last handle is closed. Every user must be
 * able to pass through the directory (mode 0771), because QEMU opens files in the mount below it.
 *
 * For an incomplete file, a server sends `GET /NAME` with a `Range` header to the daemon's socket. The range is inside
 * the file. The daemon answers with status 206 and exactly these bytes, and waits for them as long as the client
 * stays. After any other answer, the server looks for `NAME.raw` and repeats the request until the file's timeout.
 */
import { createHash } from 'node:crypto';
import { dirname, join } from 'node:path';

export interface LazyFileInfo {
  readonly bytes: number;
  /** A read fails with EIO if its bytes do not arrive within this time. */
  readonly timeoutMs: number;
  /** In their order. Other zeros count as data. */
  readonly holes: readonly Hole[];
}

/** A range that has only zeros. `to` is the first byte after it. */
export type Hole = readonly [from: number, to: number];

export interface LazyRange {
  readonly name: string;
  readonly offset: number;
  readonly length: number;
}

export const maxLazyRangeBytes: number = 2 ** 20;

/** A name is the id of a manifest: 32 bytes in hexadecimal. */
export const isLazyName = (name: string): boolean => /^[0-9a-f]{64}$/.test(name);

/** The directory of lazy files for Nova's directory of instances. */
export const novaLazyDirectory = (instancesPath: string): string => join(instancesPath, '_base', 'quarry');
export const lazyInfoPath = (directory: string, name: string): string => join(directory, `${name}.json`);
export const lazyRawPath = (directory: string, name: string): string => join(directory, `${name}.raw`);
export const lazyHeadPath = (directory: string, name: string): string => join(directory, `${name}.head`);
export const lazyPacksPath = (directory: string, name: string): string => join(directory, `${name}.packs`);
export const lazyStatePath = (directory: string, name: string): string => join(directory, `${name}.state`);
export const readerReportPath = (directory: string, mountPath: string): string =>
  join(directory, `${createHash('sha256').update(mountPath).digest('hex').slice(0, 16)}.readers`);
/** Where `quarry fuse` mounts its file system. Each lazy file appears there under its name. */
export const lazyMountPath = (directory: string): string => join(directory, 'lazy');
export const lazySocketPath = (controlSocket: string): string => join(dirname(controlSocket), 'lazy.sock');
