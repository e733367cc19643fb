// The thread that runs LevelDB for level-thread.ts. Posts 'ready' at startup, then responds to each { id, task } with
// { id, reply }.
import { parentPort } from 'node:worker_threads';
import { Level } from 'level';

/** Binary writes in one buffer, because posting a view to a thread copies all the memory behind it. */
export interface PackedWrites {
  /** Each key, followed by its value. */
  readonly bytes: Uint8Array;
  /** The length of each key and each value. A value of length -1 deletes the entry. */
  readonly lengths: Int32Array;
}

export interface KeyRange {
  readonly gte?: Uint8Array;
  readonly gt?: Uint8Array;
  readonly lt: Uint8Array;
  readonly limit?: number;
}

export interface LevelOptions {
  readonly createIfMissing: boolean;
  readonly cacheSize?: number;
  readonly writeBufferSize?: number;
}

/** An error and its causes, as plain data. Posting an `Error` to another thread would drop its code. */
export interface Failure {
  readonly message: string;
  readonly code: unknown;
  readonly cause: Failure | undefined;
}

export type LevelCalls = typeof calls;
export type LevelReply = { readonly value: unknown } | { readonly failure: Failure };

type Index = Level<Uint8Array, Uint8Array>;

/** In Node.js, `Level` is ClassicLevel, which has a `repair` function that the type declarations omit. */
const { repair } = Level as unknown as { readonly repair: (location: string) => Promise<void> };

const opened = new Map<number, Index>();

function levelOf(handle: number): Index {
  const level = opened.get(handle);
  if (level) return level;
  throw Object.assign(new Error('the database is not open'), { code: 'LEVEL_DATABASE_NOT_OPEN' });
}

const calls = {
  async open(handle: number, location: string, options: LevelOptions): Promise<void> {
    // Most of the data is incompressible digests.
    const level: Index = new Level(location, {
      ...options,
      keyEncoding: 'view',
      valueEncoding: 'view',
      compression: false,
    });
    await level.open();
    opened.set(handle, level);
  },
  async close(handle: number): Promise<void> {
    await opened.get(handle)?.close();
    opened.delete(handle);
  },
  repair: (_handle: number, location: string): Promise<void> => repair(location),
  getMany: (handle: number, keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> => levelOf(handle).getMany(keys),
  read: (handle: number, range: KeyRange): Promise<[Uint8Array, Uint8Array][]> => levelOf(handle).iterator(range).all(),
  clear: (handle: number, range: KeyRange): Promise<void> => levelOf(handle).clear(range),
  write: (handle: number, writes: PackedWrites, sync: boolean): Promise<void> => write(levelOf(handle), writes, sync),
};

async function write(level: Index, writes: PackedWrites, sync: boolean): Promise<void> {
  // A chained batch is faster than an array of operations, for which `level` creates one object per entry. That matters
  // because an image has tens of thousands of chunks.
  const batch = level.batch();
  for (const [key, value] of unpack(writes)) {
    if (value === undefined) batch.del(key);
    else batch.put(key, value);
  }
  await batch.write({ sync });
}

function* unpack({ bytes, lengths }: PackedWrites): Generator<[key: Uint8Array, value: Uint8Array | undefined]> {
  let at = 0;
  const take = (length = 0): Uint8Array => bytes.subarray(at, (at += length));
  for (let i = 0; i < lengths.length; i += 2)
    yield [take(lengths[i]), lengths[i + 1] === -1 ? undefined : take(lengths[i + 1])];
}

function failureOf(error: unknown): Failure {
  const { message = String(error), code, cause } = Object(error) as Partial<Failure>;
  return { message, code, cause: cause && failureOf(cause) };
}

async function perform([name, ...args]: readonly [keyof LevelCalls, ...unknown[]]): Promise<LevelReply> {
  try {
    return { value: await Reflect.apply(calls[name], undefined, args) };
  } catch (error) {
    return { failure: failureOf(error) };
  }
}

const port = parentPort;
if (!port) throw new TypeError('level-worker must run as a worker thread');
port.on('message', ({ id, task }: { readonly id: number; readonly task: Parameters<typeof perform>[0] }) => {
  void perform(task).then((reply) => port.postMessage({ id, reply }));
});
port.postMessage('ready');
