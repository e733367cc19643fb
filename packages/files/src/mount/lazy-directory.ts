/** Exposes the contents of a lazy file directory (see `lazy-protocol.ts`) to the FUSE server. */
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { promisify } from 'node:util';
import { findFormats } from '@quarry/content';
import { messageOf, unlessAborted, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { amount, fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { describeTask } from '../fuse/processes.ts';
import type { FuseFiles, FuseRead, FuseRequest } from '../fuse/fuse-files.ts';
import { isLazyName, lazyHeadPath, lazyInfoPath, lazyRawPath, maxLazyRangeBytes } from '../protocol/lazy-protocol.ts';
import type { LazyFileInfo } from '../protocol/lazy-protocol.ts';
import { asOwnerOf } from './as-owner.ts';
import { isMissing, openIfThere } from './open-if-there.ts';
import type { RangeClient } from './range-client.ts';
import { seek } from './seek.ts';

const ROOT_NODE = 1;
const RETRY_MS = 100;
/**
 * Programs that send a file to another host. Nova uses them to copy a base file if Glance has lost the image, and would
 * keep a partial copy if the transfer failed. These programs open the source before creating the copy, so the server
 * blocks their open call until the file is complete.
 */
const COPIERS = new Set(['scp', 'sftp-server', 'sshd', 'sshd-session', 'rsync']);
const readFile = promisify(fs.read);

interface LazyDirectoryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly daemon: RangeClient;
  readonly directory: string;
  /**
   * A node ID is a hash of this salt and the file name. This avoids a lookup table and prevents users from crafting a
   * collision between two images.
   */
  readonly salt: Uint8Array;
}

export interface LazyDirectory extends FuseFiles {
  /**
   * Drops the cached state of files that have no open handle, and removes complete files that the daemon has released.
   * A file is removed only after two consecutive sweeps without a handle, because a reader may have resolved its link
   * just before the link was replaced.
   */
  sweep(openNodes: ReadonlySet<number>): void;
}

interface LazyFile extends LazyFileInfo {
  readonly name: string;
  /** File descriptor of the complete file. */
  raw?: number | undefined;
  /** Whether a failed read has been logged since the last sweep. */
  isLogged?: boolean;
}

export function openLazyDirectory(deps: LazyDirectoryDeps): LazyDirectory {
  const { clock, logger, directory, salt } = deps;
  const files = new Map<number, LazyFile>();
  const scratch = Buffer.allocUnsafe(maxLazyRangeBytes);
  let unused = new Set<string>();
  const nodeOf = (name: string): number =>
    createHash('sha256').update(salt).update(name).digest().readUIntLE(0, 6) * 32 + 2;
  const listNames = (): readonly string[] =>
    [...new Set(fs.readdirSync(directory).map((file) => file.replace(/[.](json|raw)$/, '')))].filter(isLazyName);
  const find = (node: number): LazyFile | undefined => {
    if (files.has(node)) return files.get(node);
    const name = listNames().find((other) => nodeOf(other) === node);
    const info = name === undefined ? undefined : readInfo(directory, name);
    if (name !== undefined && info) files.set(node, { ...info, name });
    return files.get(node);
  };
  const findOpen = (node: number): LazyFile => {
    const file = find(node);
    if (file) return file;
    throw new Error('an open lazy file was released before it was complete');
  };
  const statOf = (name: string): fs.Stats | undefined =>
    fs.lstatSync(lazyInfoPath(directory, name), { throwIfNoEntry: false }) ??
    fs.lstatSync(lazyRawPath(directory, name), { throwIfNoEntry: false });
  const read = (file: LazyFile, request: FuseRead): Uint8Array | Promise<Uint8Array> => {
    const length = Math.min(request.length, file.bytes - request.offset);
    if (length <= 0) return scratch.subarray(0, 0);
    // Read synchronously if this is the only request, because the thread pool would double the latency.
    if (
      request.isOnlyRequest &&
      file.raw !== undefined &&
      fs.readSync(file.raw, scratch, 0, length, request.offset) === length
    )
      return scratch.subarray(0, length);
    if (file.raw === undefined && readHead(directory, file.name, scratch.subarray(0, length), request.offset))
      return scratch.subarray(0, length);
    return readWithRetries(deps, file, { ...request, length });
  };

  return {
    lookup: (name) => (isLazyName(name) && statOf(name) ? nodeOf(name) : undefined),
    attributes(node) {
      const { uid, gid } = fs.statSync(directory);
      if (node === ROOT_NODE) return { uid, gid, mode: 0o711, bytes: undefined, dataBytes: 0, modifiedMs: 0 };
      const file = find(node);
      if (!file) return undefined;
      const dataBytes = file.holes.reduce((left, [from, to]) => left - (to - from), file.bytes);
      return { uid, gid, mode: 0o644, bytes: file.bytes, dataBytes, modifiedMs: statOf(file.name)?.mtimeMs ?? 0 };
    },
    seek: (node, offset, wanted) => seek(findOpen(node), offset, wanted),
    touch(node) {
      // Update the timestamp, because Nova removes base files that it has not touched for a day.
      const file = find(node);
      const path = file && lazyInfoPath(directory, file.name);
      const seconds = clock.wallMs() / 1000;
      if (path !== undefined && fs.existsSync(path)) asOwnerOf(directory, () => fs.lutimesSync(path, seconds, seconds));
    },
    open(node, request) {
      const file = find(node);
      if (!file || !COPIERS.has(describeTask(request.thread)?.program ?? '')) return undefined;
      return awaitComplete(deps, file, request);
    },
    read(node, request) {
      const bytes = read(findOpen(node), request);
      if (request.offset > 0) return bytes;
      return bytes instanceof Promise ? bytes.then(refuseHeader) : refuseHeader(bytes);
    },
    sweep(openNodes) {
      for (const [node, file] of files) {
        file.isLogged = false;
        if (openNodes.has(node)) {
          // Hold the complete file open so that, as with a regular file, a later `rm` or `chmod` does not affect a
          // running guest.
          file.raw ??= openIfThere(lazyRawPath(directory, file.name));
          continue;
        }
        files.delete(node);
        deps.daemon.forget(file.name);
        if (file.raw !== undefined) fs.closeSync(file.raw);
      }
      const released = listNames().filter((name) => !fs.existsSync(lazyInfoPath(directory, name)));
      const previous = unused;
      unused = new Set(released.filter((name) => !openNodes.has(nodeOf(name))));
      for (const name of unused.intersection(previous)) {
        asOwnerOf(directory, () => fs.rmSync(lazyRawPath(directory, name), { force: true }));
        logger.info('removed a lazy file that is no longer in use', { name });
      }
    },
  };
}

/**
 * Rejects data that starts with an image header. Nova probes a base file's format for each new disk, and a compromised
 * daemon could return different data each time. A qcow2 header would let the daemon make QEMU open any file on the
 * host.
 */
function refuseHeader(bytes: Uint8Array): Uint8Array {
  const [format] = findFormats(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  if (format === undefined) return bytes;
  throw new Error(`a lazy base file must be raw, but it starts with an image header (${format})`);
}

/** Tries to read from `NAME.head`. Returns whether that filled `target` completely. */
function readHead(directory: string, name: string, target: Uint8Array, offset: number): boolean {
  const fd = offset < maxLazyRangeBytes ? openIfThere(lazyHeadPath(directory, name)) : undefined;
  if (fd === undefined) return false;
  try {
    return fs.readSync(fd, target, 0, target.length, offset) === target.length;
  } finally {
    fs.closeSync(fd);
  }
}

async function awaitComplete(
  { clock, logger, directory }: LazyDirectoryDeps,
  { name, timeoutMs }: LazyFile,
  { waitedMs, killed }: FuseRequest,
): Promise<void> {
  const endMs = clock.now() + timeoutMs - waitedMs;
  for (;;) {
    const isReleased = isMissing(lazyInfoPath(directory, name));
    if (fs.existsSync(lazyRawPath(directory, name))) return;
    if (isReleased || clock.now() >= endMs) break;
    await clock.sleep(RETRY_MS, killed);
  }
  logger.error('refused to let an incomplete lazy file be copied to another host', { name });
  throw new Error('the lazy file is not complete');
}

/** Reads from the complete file or the daemon, retrying until the file's timeout expires. */
async function readWithRetries(
  { clock, logger, daemon, directory }: LazyDirectoryDeps,
  file: LazyFile,
  { offset, length, waitedMs, killed }: FuseRead,
): Promise<Uint8Array> {
  const { name } = file;
  let reason = 'no host has sent the requested data';
  const retryUntilComplete = async (options: Abortable): Promise<Uint8Array> => {
    for (;;) {
      try {
        return await unlessAborted(daemon.read({ name, offset, length }, file.bytes, options), options);
      } catch (error) {
        options.signal.throwIfAborted();
        reason = messageOf(error);
      }
      await clock.sleep(RETRY_MS, options);
      const isReleased = isMissing(lazyInfoPath(directory, name));
      if (openRaw() !== undefined) return await readRaw();
      if (isReleased) throw new Error('the lazy file was released before it was complete');
    }
  };
  const openRaw = (): number | undefined => (file.raw ??= openIfThere(lazyRawPath(directory, name)));
  const readRaw = async (): Promise<Uint8Array> => {
    const { buffer, bytesRead } = await readFile(file.raw ?? -1, Buffer.allocUnsafe(length), 0, length, offset);
    if (bytesRead !== length) throw new Error('the completed lazy file is truncated');
    return buffer;
  };
  try {
    if (openRaw() !== undefined) return await readRaw();
    return await within(clock, file.timeoutMs - waitedMs, killed.signal, retryUntilComplete);
  } catch (error) {
    killed.signal.throwIfAborted();
    if (file.isLogged !== true)
      logger.error('lazy file read failed with an I/O error', { name, offset, length, reason, error });
    file.isLogged = true;
    throw error;
  }
}

const infoSchema = v.object({
  bytes: v.pipe(amount, v.safeInteger('a whole number')),
  timeoutMs: v.pipe(v.number(), v.gtValue(0)),
  holes: v.optional(v.array(v.tuple([amount, amount])), []),
});

/**
 * Reads `NAME.json`, or falls back to `NAME.raw`, which is all that remains of a released file. Returns undefined if
 * neither exists.
 */
function readInfo(directory: string, name: string): LazyFileInfo | undefined {
  const fd = openIfThere(lazyInfoPath(directory, name));
  if (fd === undefined) {
    const raw = fs.lstatSync(lazyRawPath(directory, name), { throwIfNoEntry: false });
    return raw?.isFile() === true ? { bytes: raw.size, timeoutMs: 0, holes: [] } : undefined;
  }
  try {
    return fromJson(infoSchema, `${name}.json`)(fs.readFileSync(fd, 'utf8'));
  } finally {
    fs.closeSync(fd);
  }
}
