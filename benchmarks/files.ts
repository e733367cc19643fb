import { open, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { runToEnd } from '@quarry/rig';
import { errorCode, systemRandom } from '@quarry/runtime';

const RUN_BYTES = 2 ** 20;
/** One in this many 1 MiB runs contains data, and the rest are zeros. */
const SPARSENESS = 16;

/** Writes a raw disk image filled with incompressible data. */
export async function writeRandomDisk(path: string, sizeBytes: number, signal: AbortSignal): Promise<void> {
  await writeDisk(path, sizeBytes, signal, () => true);
}

/** Writes a raw disk image that is mostly free space, stored as explicit zeros. */
export async function writeZeroHeavyDisk(path: string, sizeBytes: number, signal: AbortSignal): Promise<void> {
  await writeDisk(path, sizeBytes, signal, (run) => run % SPARSENESS === 0);
}

async function writeDisk(
  path: string,
  sizeBytes: number,
  signal: AbortSignal,
  hasData: (run: number) => boolean,
): Promise<void> {
  await using file = await open(path, 'w');
  for (let at = 0; at < sizeBytes; at += RUN_BYTES) {
    signal.throwIfAborted();
    const length = Math.min(RUN_BYTES, sizeBytes - at);
    const bytes = hasData(at / RUN_BYTES) ? systemRandom.bytes(length) : Buffer.alloc(length);
    await file.write(bytes, 0, length, at);
  }
  await file.write(Uint8Array.of(0x55, 0xaa), 0, 2, 510); // boot signature, so that Quarry recognizes a disk image
}

/** @throws Error describing the first difference, if the files are not identical */
export async function checkSame(expected: string, received: string, signal: AbortSignal): Promise<void> {
  // If one file is shorter, cmp reports that on standard error instead of standard output.
  const { stdout, stderr } = await runToEnd(['cmp', '--', expected, received], { signal, okExitCodes: [0, 1] });
  const difference = (stdout + stderr).trim();
  if (difference !== '') throw new Error(`the received file differs from the original: ${difference}`);
}

const BLOCK_BYTES = 1024 * 1024;
/**
 * Memory to free up, in multiples of the image size. A transfer needs memory for the data that it reads and writes, and
 * the hypervisor reclaims some free memory in the meantime.
 */
const COPIES = 3;

/**
 * Copies the image and then deletes the copies, so that the next run finds free memory. Copying evicts other files from
 * the page cache, so the files in the directory `read` are loaded again.
 */
export async function warmPages(image: string, directory: string, signal: AbortSignal, read?: string): Promise<void> {
  const copies = Array.from({ length: COPIES }, (_, i) => join(directory, `warm-up-${i}`));
  // Disable reflinks, because a clone (as on XFS) would use no memory.
  for (const copy of copies) await runToEnd(['cp', '--reflink=never', image, copy], { signal });
  if (read !== undefined) await warmAll(read, signal);
  for (const copy of copies) await rm(copy);
  signal.throwIfAborted();
}

/** Calls `warm` on every file under a directory. */
export async function warmAll(directory: string, signal: AbortSignal): Promise<void> {
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue;
    await warm(join(entry.parentPath, entry.name), signal).catch((error: unknown) => {
      if (errorCode(error) !== 'ENOENT') throw error; // a daemon may still be deleting the previous round's image
    });
  }
}

/** Syncs a file and loads it into the page cache, so that disk I/O does not affect the measurement. */
export async function warm(path: string, signal: AbortSignal): Promise<void> {
  await using file = await open(path, 'r');
  await file.sync();
  const buffer = Buffer.alloc(BLOCK_BYTES);
  while ((await file.read(buffer, 0, buffer.length)).bytesRead > 0) signal.throwIfAborted();
}
