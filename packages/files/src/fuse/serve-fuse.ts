/**
 * A FUSE server for read-only files that can be killed at any time: a successor with the same file descriptor and
 * journal replies to the requests that were in flight. A request can therefore receive two replies, and the kernel
 * ignores the second. This does not rely on FUSE_NOTIFY_RESEND, which requires Linux 6.9.
 */
import { constants as fileConstants, writevSync } from 'node:fs';
import { constants } from 'node:os';
import { abortable, errorCode } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import {
  BODY_AT,
  encodeAttributesReply,
  encodeEntry,
  encodeInit,
  encodeOffset,
  encodeOpen,
  encodeStatfs,
  opcodes,
  readNumber,
  THREAD_AT,
  USER_AT,
} from './fuse-format.ts';
import type { FuseFiles, FuseRead } from './fuse-files.ts';
import type { FuseJournal, RequestRow } from './fuse-journal.ts';
import { processOf } from './processes.ts';
import { createPendingRequests } from './pending-requests.ts';

const { EACCES, EIO, ENFILE, ENODEV, ENOENT, ENOSYS, ENXIO, EROFS } = constants.errno;
const { O_RDWR, O_WRONLY, W_OK } = fileConstants;
/** Maximum number of requests to read before yielding to the event loop. */
const MAX_BATCH = 64;
const SETS_SIZE = 1 << 3;
const SETS_MTIME = 1 << 5;
const SEEK_DATA = 3;

interface FuseServerDeps {
  /** The /dev/fuse file descriptor. */
  readonly device: number;
  readonly journal: FuseJournal;
  readonly files: FuseFiles;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called when a read fails with EIO and its sender has not been killed. */
  readonly onReadFailed: (node: number, thread: number) => void;
}

/** A reply payload or an errno value. */
type Reply = Uint8Array | number;

/**
 * Returns the system uptime. Unlike a `Clock`, which restarts in each process, it is comparable across server restarts.
 */
const uptimeMs = (): number => Number(process.hrtime.bigint() / 1_000_000n);

/**
 * Serves requests until the file system is unmounted. If aborted, rejects with the signal's reason and leaves the mount
 * in place for a successor.
 */
export async function serveFuse(deps: FuseServerDeps, { signal }: Abortable): Promise<void> {
  const { device, journal, clock, logger } = deps;
  const { inbox, requests } = journal;
  const { koffi, libc } = native();
  const readDevice = libc.func('long read(int, void *, size_t)');
  const header = Buffer.alloc(16);
  /** Requests that are in the journal but have not been started. */
  const queue = [...requests.rows()];
  using waiting = createPendingRequests(clock);

  const reply = (unique: bigint, answer: Reply): void => {
    if (signal.aborted) return;
    const isError = typeof answer === 'number';
    header.writeUInt32LE(header.length + (isError ? 0 : answer.length));
    header.writeInt32LE(isError ? -answer : 0, 4);
    header.writeBigUInt64LE(unique, 8);
    try {
      writevSync(device, isError ? [header] : [header, answer]);
    } catch (error) {
      if (errorCode(error) !== 'ENOENT') logger.warn('cannot send a FUSE reply to the kernel', { error });
    }
    requests.delete(unique);
  };
  const begin = (unique: bigint, row: RequestRow, uid: number, isOnlyRequest: boolean): void => {
    const [opcode, node, thread] = row;
    const killed = new AbortController();
    const finish = (result: Reply): void => {
      if (result === EIO && opcode === opcodes.read && !killed.signal.aborted) deps.onReadFailed(node, thread);
      reply(unique, result);
    };
    const finishLater = async (late: Promise<Reply>): Promise<void> => {
      using _watched = waiting.add(thread, killed);
      finish(await late.catch(() => EIO)); // `files` logs the cause of the failure
    };
    const answer = orEio(logger, () => openOrRead(deps, unique, row, { killed, isOnlyRequest, uid }));
    if (answer instanceof Promise) void finishLater(answer);
    else finish(answer);
  };
  const beginAll = (): void => {
    const isOnlyRequest = queue.length === 1 && waiting.count() === 0;
    for (const [unique, row, uid] of queue.splice(0)) begin(unique, row, uid, isOnlyRequest);
  };
  /** Replies to the request in the inbox, or moves it to the journal if it might block. */
  const take = (): void => {
    const opcode = inbox.readUInt32LE(4);
    const unique = inbox.readBigUInt64LE(8);
    const node = readNumber(inbox, 16);
    const isOpenToRead = opcode === opcodes.open && (inbox.readUInt32LE(BODY_AT) & (O_WRONLY | O_RDWR)) === 0;
    if (opcode === opcodes.read || isOpenToRead) {
      const range = [readNumber(inbox, BODY_AT + 8), inbox.readUInt32LE(BODY_AT + 16)] as const;
      const row = [opcode, node, inbox.readUInt32LE(THREAD_AT), uptimeMs(), ...range] as const;
      const uid = inbox.readUInt32LE(USER_AT);
      if (requests.add(unique, row, uid)) queue.push([unique, row, uid]);
      else reply(unique, EIO);
    } else if (opcode !== opcodes.forget && opcode !== opcodes.batchForget) {
      const answer = orEio(logger, () => replyImmediately(deps, opcode, unique, node));
      reply(unique, answer);
    }
  };
  /** Reads a batch of requests. Returns false if the file system was unmounted. */
  const takeAll = (): boolean => {
    for (let count = 0; count < MAX_BATCH; count += 1) {
      // Mark the inbox as empty. This write also faults the page in. Otherwise the kernel would do so during the read,
      // and the request would fail if this process were killed at that moment.
      inbox.writeUInt32LE(0);
      if (readDevice(device, inbox, inbox.length) < 0) return koffi.errno() !== ENODEV;
      take();
    }
    return true;
  };

  signal.throwIfAborted();
  if (inbox.readUInt32LE(0) !== 0) take();
  beginAll();
  await abortable(signal, (resolve) => {
    // libuv makes the file descriptor non-blocking.
    const poll = koffi.node.poll(device, { readable: true }, () => {
      const isMounted = takeAll();
      beginAll();
      if (!isMounted) {
        poll.close();
        resolve();
      }
      // After a koffi callback, Node.js runs promise continuations only on its next event, so schedule one.
      if (!isMounted || waiting.count() > 0) setImmediate(() => {});
    });
    return () => poll.close();
  });
}

function orEio<T>(logger: Logger, answer: () => T): T | number {
  try {
    return answer();
  } catch (error) {
    logger.error('FUSE request failed', { error });
    return EIO;
  }
}

function openOrRead(
  { journal, files }: FuseServerDeps,
  unique: bigint,
  [opcode, node, thread, sinceMs, offset, length]: RequestRow,
  { killed, isOnlyRequest, uid }: Pick<FuseRead, 'killed' | 'isOnlyRequest'> & { readonly uid: number },
): Reply | Promise<Reply> {
  const request = { thread, killed, waitedMs: uptimeMs() - sinceMs };
  if (opcode === opcodes.read) return files.read(node, { ...request, offset, length, isOnlyRequest });
  if (files.attributes(node) === undefined) return ENOENT;
  const addHandle = (): Reply =>
    journal.handles.add(unique, [node, processOf(thread)], uid) ? encodeOpen(unique) : ENFILE;
  return files.open(node, request)?.then(addHandle) ?? addHandle();
}

/** Handles the requests that never block. Each is idempotent, so a successor can safely repeat it. */
function replyImmediately({ journal, files }: FuseServerDeps, opcode: number, unique: bigint, node: number): Reply {
  const { inbox, handles } = journal;
  const describe = (found: number | undefined, encode: typeof encodeEntry): Reply => {
    const attributes = found === undefined ? undefined : files.attributes(found);
    return found === undefined || attributes === undefined ? ENOENT : encode(found, attributes);
  };
  const flags = inbox.readUInt32LE(BODY_AT);
  switch (opcode) {
    case opcodes.init:
      return encodeInit(inbox);
    case opcodes.lookup:
      return describe(files.lookup(inbox.toString('utf8', BODY_AT, inbox.indexOf(0, BODY_AT))), encodeEntry);
    case opcodes.getattr:
      return describe(node, encodeAttributesReply);
    // libvirt changes the owner and mode. These changes are ignored so that one guest cannot lock out the others.
    case opcodes.setattr:
      if (flags & SETS_SIZE) return EROFS;
      if (flags & SETS_MTIME) files.touch(node);
      return describe(node, encodeAttributesReply);
    case opcodes.lseek: {
      const wanted = inbox.readUInt32LE(BODY_AT + 16) === SEEK_DATA ? 'data' : 'hole';
      const offset = files.seek(node, readNumber(inbox, BODY_AT + 8), wanted);
      return offset === undefined ? ENXIO : encodeOffset(offset);
    }
    case opcodes.access:
      return flags & W_OK ? EROFS : 0;
    case opcodes.open:
      return EROFS;
    case opcodes.release:
      handles.delete(inbox.readBigUInt64LE(BODY_AT));
      return 0;
    case opcodes.opendir:
      return [0, files.attributes(node)?.uid].includes(inbox.readUInt32LE(USER_AT)) ? encodeOpen(unique) : EACCES;
    // The directory appears empty, so `chown -R` and backups succeed and users cannot discover the file names.
    case opcodes.readdir:
    case opcodes.releasedir:
      return 0;
    case opcodes.statfs:
      return encodeStatfs();
    default:
      // The kernel falls back to its default behavior for unsupported operations.
      return ENOSYS;
  }
}
