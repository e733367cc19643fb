/**
 * Runs LevelDB on a worker thread. Its binding takes the database's mutex synchronously for every read and iterator, and
 * LevelDB holds that mutex while it creates and deletes files. On the main thread, a hung disk would therefore block the
 * event loop, and with it Nova's uploads.
 */
import { Worker } from 'node:worker_threads';
import { createThreadPool, errorCode, messageOf } from '@quarry/runtime';
import type { Failure, KeyRange, LevelCalls, LevelOptions, LevelReply, PackedWrites } from './level-worker.ts';

export interface DatabaseWrite {
  readonly key: Uint8Array;
  /** An undefined value deletes the entry. */
  readonly value: Uint8Array | undefined;
}

/** A LevelDB database. Calls reject with the errors of `level`, including their codes and causes. */
export interface ThreadedLevel {
  open(options: LevelOptions): Promise<void>;
  /** Does nothing if the database is not open. */
  close(): Promise<void>;
  /** The database must be closed. */
  repair(): Promise<void>;
  getMany(keys: readonly Uint8Array[]): Promise<readonly (Uint8Array | undefined)[]>;
  read(range: KeyRange): Promise<readonly (readonly [key: Uint8Array, value: Uint8Array])[]>;
  clear(range: KeyRange): Promise<void>;
  write(writes: readonly DatabaseWrite[], options: { readonly isDurable: boolean }): Promise<void>;
}

const NOT_OPEN = 'LEVEL_DATABASE_NOT_OPEN';
const SCRIPT = new URL(`./level-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);

/** All databases of a process share one thread, which starts on first use and does not keep the process alive. */
const thread = createThreadPool({
  start: () => new Worker(SCRIPT, { name: 'level-worker' }),
  maxThreads: 1,
  tasksPerThread: Infinity,
  diedError: (cause) =>
    Object.assign(new Error(`the database thread exited: ${messageOf(cause ?? 'no error')}`), { code: NOT_OPEN }),
});
let lastHandle = 0;

export function createThreadedLevel(location: string): ThreadedLevel {
  lastHandle += 1;
  const handle = lastHandle;
  return {
    open: (options) => call('open', handle, location, options),
    close: () => call('close', handle),
    repair: () => call('repair', handle, location),
    getMany: (keys) => call('getMany', handle, keys.map(copyOf)),
    read: (range) => call('read', handle, range),
    clear: (range) => call('clear', handle, range),
    write: (writes, { isDurable }) => call('write', handle, pack(writes), isDurable),
  };
}

/** Whether a call failed because the database is closed, which also happens if its thread exits. */
export function isNotOpen(error: unknown): boolean {
  return errorCode(error) === NOT_OPEN;
}

async function call<Name extends keyof LevelCalls>(
  name: Name,
  ...args: Parameters<LevelCalls[Name]>
): Promise<Awaited<ReturnType<LevelCalls[Name]>>> {
  const reply = (await thread.run([name, ...args])) as LevelReply;
  if ('failure' in reply) throw errorOf(reply.failure);
  return reply.value as Awaited<ReturnType<LevelCalls[Name]>>;
}

function errorOf({ message, code, cause }: Failure): Error {
  return Object.assign(new Error(message, cause && { cause: errorOf(cause) }), { code });
}

/** Posting a view to a thread would copy all the memory behind it. */
function copyOf(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes);
}

function pack(writes: readonly DatabaseWrite[]): PackedWrites {
  const lengths = new Int32Array(2 * writes.length);
  const bytes = new Uint8Array(writes.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0));
  let at = 0;
  for (const [i, { key, value }] of writes.entries()) {
    lengths[2 * i] = key.length;
    lengths[2 * i + 1] = value?.length ?? -1;
    bytes.set(key, at);
    if (value) bytes.set(value, at + key.length);
    at += key.length + (value?.length ?? 0);
  }
  return { bytes, lengths };
}
