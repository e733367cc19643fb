/**
 * A FUSE server for files that cannot be written. It may be killed at any moment: a successor with the same descriptor
 * and journal answers the requests that it had taken. A request may then be answered twice, which the kernel ignores.
 * This needs no FUSE_NOTIFY_RESEND, which Linux has only since version 6.9.
 */
import { constants as fileConstants, writevSync } from 'node:fs';
import { constants } from 'node:os';
import { abortable, errorCode } from '@quarry/runtime';
import type { Abortable, Logger } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import {
  BODY_AT,
  encodeAttributesAnswer,
  encodeEntry,
  encodeInit,
  encodeOpen,
  encodeStatfs,
  opcodes,
  readNumber,
} from './fuse-format.ts';
import type { FuseAttributes } from './fuse-format.ts';
import type { FuseJournal } from './fuse-journal.ts';

const { EACCES, EIO, ENFILE, ENODEV, ENOENT, ENOSYS, EROFS } = constants.errno;
const { O_RDWR, O_WRONLY, W_OK } = fileConstants;
/** Maximum number of requests that are taken before other events get their turn. */
const MAX_BATCH = 64;
const SETS_SIZE = 1 << 3;
const SETS_MTIME = 1 << 5;

/** The files of a mount. A node is a number below 2 ** 53. It must mean the same file in a later process. */
export interface FuseFiles {
  /** Finds a file in the root directory. */
  lookup(name: string): number | undefined;
  attributes(node: number): FuseAttributes | undefined;
  /** Sets the time of the last change to now. */
  touch(node: number): void;
  /**
   * Returns `length` bytes, or all up to the end of the file. The kernel takes fewer bytes for the end of the file, and
   * shows zeros. After an error the reader gets EIO. Bytes that are returned at once may be reused by the next call.
   */
  read(node: number, read: FuseRead): Uint8Array | Promise<Uint8Array>;
}

export interface FuseRead {
  readonly offset: number;
  readonly length: number;
  /** How long the read has already waited for earlier servers. */
  readonly waitedMs: number;
  /** Whether no other request waits, so that the call may block for a moment. */
  readonly isAlone: boolean;
}

interface FuseServerDeps {
  /** The descriptor of /dev/fuse. */
  readonly device: number;
  readonly journal: FuseJournal;
  readonly files: FuseFiles;
  readonly logger: Logger;
}

/** An answer, or the number of an error. */
type Answer = Uint8Array | number;

/** A `Clock` begins anew in each process. This time is the same for all. */
const uptimeMs = (): number => Number(process.hrtime.bigint() / 1_000_000n);

/** Serves until the file system is unmounted. Rejects with the signal's reason, and leaves the mount to a successor. */
export async function serveFuse(deps: FuseServerDeps, { signal }: Abortable): Promise<void> {
  const { device, journal, files, logger } = deps;
  const { inbox, reads } = journal;
  const { koffi, libc } = native();
  const readDevice = libc.func('long read(int, void *, size_t)');
  const header = Buffer.alloc(16);
  /** Reads that are in the journal, and have not begun. */
  const queue = [...reads.rows()];
  let runningReads = 0;

  const reply = (unique: bigint, answer: Answer): void => {
    if (signal.aborted) return;
    const isError = typeof answer === 'number';
    header.writeUInt32LE(header.length + (isError ? 0 : answer.length));
    header.writeInt32LE(isError ? -answer : 0, 4);
    header.writeBigUInt64LE(unique, 8);
    try {
      writevSync(device, isError ? [header] : [header, answer]);
    } catch (error) {
      if (errorCode(error) !== 'ENOENT') logger.warn('cannot answer the kernel', { error });
    }
    reads.delete(unique);
  };
  const beginReads = (): void => {
    const isAlone = queue.length === 1 && runningReads === 0;
    for (const [unique, [node, offset, length, sinceMs]] of queue.splice(0)) {
      const answer = orEio(logger, () => files.read(node, { offset, length, waitedMs: uptimeMs() - sinceMs, isAlone }));
      if (answer instanceof Promise) {
        runningReads += 1;
        void answer
          .catch(() => EIO) // `files` logs why a read has failed
          .then((late) => reply(unique, late))
          .finally(() => (runningReads -= 1));
      } else reply(unique, answer);
    }
  };
  /** Answers the request in the inbox, or moves it to the journal's reads. */
  const take = (): void => {
    const opcode = inbox.readUInt32LE(4);
    const unique = inbox.readBigUInt64LE(8);
    const node = readNumber(inbox, 16);
    if (opcode === opcodes.read) {
      const row = [node, readNumber(inbox, BODY_AT + 8), inbox.readUInt32LE(BODY_AT + 16), uptimeMs()] as const;
      if (reads.add(unique, row)) queue.push([unique, row]);
      else reply(unique, EIO);
    } else if (opcode !== opcodes.forget && opcode !== opcodes.batchForget) {
      const answer = orEio(logger, () => answerAtOnce(deps, opcode, unique, node));
      reply(unique, answer);
    }
  };
  /** Returns false if the file system is gone. */
  const takeAll = (): boolean => {
    for (let count = 0; count < MAX_BATCH; count += 1) {
      // This also maps the page. If the kernel had to do that while the process is killed, the request would fail.
      inbox.writeUInt32LE(0);
      if (readDevice(device, inbox, inbox.length) < 0) return koffi.errno() !== ENODEV;
      take();
    }
    return true;
  };

  signal.throwIfAborted();
  if (inbox.readUInt32LE(0) !== 0) take();
  beginReads();
  await abortable(signal, (resolve) => {
    // libuv makes the descriptor non-blocking.
    const poll = koffi.node.poll(device, { readable: true }, () => {
      const isMounted = takeAll();
      beginReads();
      if (!isMounted) {
        poll.close();
        resolve();
      }
      // After a callback of koffi, Node continues promises only with its next own event.
      if (!isMounted || runningReads > 0) setImmediate(() => {});
    });
    return () => poll.close();
  });
}

function orEio<T>(logger: Logger, answer: () => T): T | number {
  try {
    return answer();
  } catch (error) {
    logger.error('a request of the kernel failed', { error });
    return EIO;
  }
}

/** Each answer is the same if a successor repeats it. */
function answerAtOnce({ journal, files }: FuseServerDeps, opcode: number, unique: bigint, node: number): Answer {
  const { inbox, handles } = journal;
  const describe = (found: number | undefined, encode: typeof encodeEntry): Answer => {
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
      return describe(node, encodeAttributesAnswer);
    case opcodes.setattr:
      // libvirt changes the owner and the mode. That succeeds without effect, so no user can lock out the others.
      if (flags & SETS_SIZE) return EROFS;
      if (flags & SETS_MTIME) files.touch(node);
      return describe(node, encodeAttributesAnswer);
    case opcodes.access:
      return flags & W_OK ? EROFS : 0;
    case opcodes.open:
      if (flags & (O_WRONLY | O_RDWR)) return EROFS;
      if (files.attributes(node) === undefined) return ENOENT;
      return handles.add(unique, [node, 0, 0, 0]) ? encodeOpen(unique) : ENFILE;
    case opcodes.release:
      handles.delete(inbox.readBigUInt64LE(BODY_AT));
      return 0;
    case opcodes.opendir:
      return EACCES;
    case opcodes.statfs:
      return encodeStatfs();
    default:
      // The kernel then does without. For lseek, it reports the whole file as data.
      return ENOSYS;
  }
}
