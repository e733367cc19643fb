import { constants } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { createSemaphore, exists, isTimeout, unlessAborted, within } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';

export interface AppendedFileOptions {
  readonly path: string;
  /** Size in bytes at which the file is rotated. */
  readonly maxBytes: number;
  /** The number of rotated files to keep. `.1` is the newest. */
  readonly keptFiles: number;
}

/** How long a caller waits for the disk. A sync can take many seconds while Nova is writing images. */
const DISK_TIMEOUT_MS = 30_000;
/** How long daemon shutdown waits for the last line to be written. */
const CLOSE_TIMEOUT_MS = 500;

/** Creates an append-only, line-oriented file that is rotated when it reaches its maximum size. */
export function createAppendedFile(clock: Clock, { path, maxBytes, keptFiles }: AppendedFileOptions) {
  let file: { readonly handle: FileHandle; bytes: number } | undefined;
  const mutex = createSemaphore(1);
  let isClosed = false;
  const write = async (line: string): Promise<void> => {
    if (isClosed) throw new Error('the audit log is closed');
    file ??= await openToAppend(path);
    if (file.bytes > 0 && file.bytes + line.length > maxBytes) {
      await file.handle.close();
      file = undefined;
      await rotate(path, keptFiles);
      file = await openToAppend(path);
    }
    await file.handle.appendFile(line);
    await file.handle.datasync();
    file.bytes += line.length;
  };
  const runExclusive = <T>(work: () => Promise<T>): Promise<T> =>
    within(clock, DISK_TIMEOUT_MS, undefined, (options) => unlessAborted(mutex.run(work, options), options));
  return {
    /**
     * Serializes operations, so that a hung disk blocks only one thread. Rejects with RUNTIME_STALLED after the
     * timeout. An operation that has not started by then never runs.
     */
    runExclusive,
    /** Resolves once the line has been synced to disk. */
    append: (line: string): Promise<void> =>
      runExclusive(async () => {
        try {
          await write(line);
        } catch (error) {
          // Force the next write to reopen the file, because opening it terminates a partially written last line.
          await file?.handle.close().catch(() => {});
          file = undefined;
          throw error;
        }
      }),
    async close(): Promise<void> {
      const closed = mutex.run(async () => {
        isClosed = true;
        await file?.handle.close();
      });
      try {
        await within(clock, CLOSE_TIMEOUT_MS, undefined, (options) => unlessAborted(closed, options));
      } catch (error) {
        if (!isTimeout(error)) throw error; // on timeout, the close finishes in the background
      }
    },
  };
}

/**
 * Opens the file for appending. If a killed daemon left an incomplete last line, the next entry starts on a new line.
 */
async function openToAppend(path: string): Promise<{ readonly handle: FileHandle; bytes: number }> {
  const { O_APPEND, O_CREAT, O_RDWR, O_NOFOLLOW } = constants;
  const handle = await open(path, O_RDWR | O_APPEND | O_CREAT | O_NOFOLLOW, 0o600);
  try {
    await handle.chmod(0o600);
    const { size } = await handle.stat();
    const { buffer } = await handle.read({ buffer: Buffer.alloc(1), position: Math.max(0, size - 1) });
    const isTorn = size > 0 && buffer[0] !== 0x0a;
    if (isTorn) await handle.appendFile('\n');
    return { handle, bytes: isTorn ? size + 1 : size };
  } catch (error) {
    await handle.close();
    throw error;
  }
}

async function rotate(path: string, keptFiles: number): Promise<void> {
  await rm(`${path}.${keptFiles}`, { force: true });
  for (let i = keptFiles - 1; i >= 0; i -= 1) {
    const from = i === 0 ? path : `${path}.${i}`;
    if (await exists(from)) await rename(from, `${path}.${i + 1}`);
  }
}
