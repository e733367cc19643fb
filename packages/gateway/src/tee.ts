/**
 * One stream for two readers. The first gets every byte as fast as it asks, and never waits for the second. What the
 * second has not taken yet waits in memory, and beyond `maxAheadBytes` in a file.
 *
 *     const { first, second, close } = createTee(client, { openFile }, { maxAheadBytes });
 *     void images.take(pending, second, …).finally(close);     // may be slow, or fail: the upload does not notice
 *     for await (const bytes of first) await send(bytes);
 *
 * The source is read only while `first` is read. Both get the same buffers: neither may write into them.
 * `second` ends without an error only if `first` was read to the end of a source that ended without an error.
 */
import { BLOCK_OFFSET_BYTES } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';
import type { HostLoad } from './host-load.ts';
import type { SpoolFile } from './spool.ts';

export interface TeeOptions {
  /** Bytes in memory that the second reader may be behind, before the file is begun. */
  readonly maxAheadBytes: number;
  /** Whether the second reader should not wait for CPU time to spare. Default: it waits, at most until the first has ended. */
  readonly isUrgent?: (() => boolean) | undefined;
  /** Called with each buffer that both readers have released. */
  readonly onDone?: ((bytes: Uint8Array) => void) | undefined;
}

export interface Tee {
  /** To be read once. Rejects with what the source rejects with. */
  readonly first: AsyncIterable<Uint8Array>;
  /**
   * To be read once, or not at all. Rejects with the source's error, with GATEWAY_TEE_DROPPED or GATEWAY_NO_SPOOL if it
   * is too far behind, or with the reason given to `drop`.
   */
  readonly second: AsyncIterable<Uint8Array>;
  /** A reader releases a buffer. Buffers that are never released are left to the garbage collector. */
  readonly doneByFirst: (bytes: Uint8Array) => void;
  readonly doneBySecond: (bytes: Uint8Array) => void;
  /** Ends the second reader, unless the first has read everything. */
  drop(reason: unknown): void;
  /** The second reader wants nothing more. Removes the file. */
  readonly close: () => void;
}

/** Memory that a buffer takes beside its bytes: a sender may cut them as small as it likes. */
const BUFFER_COST_BYTES = 1024;
/** Factor on `maxAheadBytes` while the file is written: the memory for what is on its way there. */
const MAX_UNSAVED = 4;

export function createTee(
  source: AsyncIterable<Uint8Array>,
  { openFile, load }: { readonly openFile?: (() => Promise<SpoolFile>) | undefined; readonly load?: HostLoad },
  { maxAheadBytes, isUrgent, onDone }: TeeOptions,
): Tee {
  /** In memory for the second reader. */
  let queue: Uint8Array[] = [];
  /** What follows `queue`, on its way into the file. */
  let unsaved: Uint8Array[] = [];
  let aheadBytes = 0;
  let file: Promise<SpoolFile> | undefined;
  let saving: Promise<void> | undefined;
  let isEnded = false;
  let dropped: { readonly reason: unknown } | undefined;
  // At most one reader and one writer wait.
  let wakeSecond = (): void => {};
  let wakeFile = (): void => {};
  /** How many readers have not released a buffer yet. */
  const users = new WeakMap<Uint8Array, number>();
  const done = (bytes: Uint8Array): void => {
    const left = (users.get(bytes) ?? 0) - 1;
    if (left > 0) return void users.set(bytes, left);
    if (users.delete(bytes)) onDone?.(bytes);
  };

  const fail = (reason: unknown): void => {
    if (dropped) return;
    dropped = { reason };
    for (const bytes of [...queue, ...unsaved]) done(bytes);
    [queue, unsaved] = [[], []];
    wakeSecond();
    wakeFile();
    const release = async (opened: SpoolFile): Promise<void> => {
      opened.fail(reason);
      await saving;
      await opened.release();
    };
    file?.then(release).catch(() => {}); // a file that could not be opened
  };
  const drop = (reason: unknown): void => {
    if (!isEnded) fail(reason);
  };
  const save = async (opening: Promise<SpoolFile>): Promise<void> => {
    const opened = await opening;
    while (!dropped) {
      const buffers = unsaved;
      unsaved = [];
      if (buffers.length > 0) {
        await opened.append(buffers);
        for (const bytes of buffers) {
          aheadBytes -= bytes.length + BUFFER_COST_BYTES;
          done(bytes);
        }
      } else if (isEnded) return opened.end();
      else {
        await new Promise<void>((resolve) => {
          wakeFile = resolve;
        });
      }
    }
  };
  const keep = (bytes: Uint8Array): void => {
    aheadBytes += bytes.length + BUFFER_COST_BYTES;
    if (aheadBytes > maxAheadBytes && !file && openFile) {
      file = openFile();
      saving = save(file).catch(fail);
    }
    (file ? unsaved : queue).push(bytes);
    wakeFile();
    wakeSecond();
    if (aheadBytes <= (file ? MAX_UNSAVED : 1) * maxAheadBytes) return;
    const message = 'the disk of the store is too slow for this stream, so the image was not stored. Check the disk';
    fail(new GatewayError('GATEWAY_TEE_DROPPED', message));
  };

  const firstBytes = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for await (const bytes of source) {
        users.set(bytes, 2);
        if (dropped) done(bytes);
        else keep(bytes);
        yield bytes;
      }
      isEnded = true;
      wakeSecond();
      wakeFile();
    } catch (error) {
      fail(error);
      throw error;
    } finally {
      drop(new GatewayError('GATEWAY_TEE_DROPPED', 'the reader stopped before the end'));
    }
  };
  /**
   * Lets the first reader go first: waits for one turn of the event loop, and while the host is busy. Without a file the
   * second reader must keep up.
   */
  const rest = async (): Promise<void> => {
    while (openFile && !isEnded && !dropped && isUrgent?.() !== true) {
      await nextTurn();
      if ((await load?.isBusy()) !== true) return;
    }
  };
  const secondBytes = async function* (): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for (;;) {
        await rest();
        if (dropped) throw dropped.reason;
        const bytes = queue.shift();
        if (bytes) {
          yield bytes;
          aheadBytes -= bytes.length + BUFFER_COST_BYTES; // only now: until the next call the reader holds them
        } else if (file) {
          for await (const saved of (await file).read()) {
            users.set(saved, 1);
            yield saved;
            await rest();
          }
          return;
        } else if (isEnded) return;
        else {
          await new Promise<void>((resolve) => {
            wakeSecond = resolve;
          });
        }
      }
    } finally {
      close();
    }
  };
  const close = (): void => fail(new GatewayError('GATEWAY_TEE_DROPPED', 'the second reader stopped'));

  return { first: firstBytes(), second: secondBytes(), doneByFirst: done, doneBySecond: done, drop, close };
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

/**
 * Frees the memory of a buffer at once. Waiting for the garbage collector made an upload of 512 MiB mark the whole heap
 * 25 times, a third of the upload's CPU time. The buffer is empty afterwards and must not be read. Does nothing for a
 * part of a larger buffer.
 */
export function freeBuffer({ buffer, byteOffset, byteLength }: Uint8Array): void {
  if (!(buffer instanceof ArrayBuffer)) return;
  const isBlock = byteOffset === BLOCK_OFFSET_BYTES && byteOffset + byteLength === buffer.byteLength; // see allocateBlock
  if (isBlock || buffer.byteLength === byteLength) buffer.transfer(0);
}
