import { open, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { systemRandom } from '@quarry/runtime';
import { runToEnd } from '@quarry/storm';

const RUN_BYTES = 2 ** 20;
/** One run in this number has data, the others have zeros. */
const SPARSENESS = 16;

/** A raw disk that nothing can compress. */
export async function writeRandomDisk(path: string, sizeBytes: number, signal: AbortSignal): Promise<void> {
  await writeDisk(path, sizeBytes, signal, () => true);
}

/** A raw disk with much free space, which is written as zeros. */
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
  await file.write(Uint8Array.of(0x55, 0xaa), 0, 2, 510); // a boot sector, by which Quarry recognizes a disk
}

/** @throws Error with the first difference between the files */
export async function checkSame(expected: string, received: string, signal: AbortSignal): Promise<void> {
  // cmp reports a file that ends early on standard error.
  const { stdout, stderr } = await runToEnd(['cmp', '--', expected, received], { signal, fine: [0, 1] });
  const difference = (stdout + stderr).trim();
  if (difference !== '') throw new Error(`what was received is not what was sent: ${difference}`);
}

const BLOCK_BYTES = 1024 * 1024;
/** A transfer needs memory for what it writes and reads, and the hypervisor takes some free memory away meanwhile. */
const COPIES = 3;

/**
 * Copies the image and removes the copies, so that the next run finds free memory (see runCp). The copies push other
 * files out of the page cache, so the files in the directory `read` are read again.
 */
export async function warmPages(image: string, directory: string, signal: AbortSignal, read?: string): Promise<void> {
  const copies = Array.from({ length: COPIES }, (_, i) => join(directory, `warm-up-${i}`));
  // A clone, as on XFS, would use no memory.
  for (const copy of copies) await runToEnd(['cp', '--reflink=never', image, copy], { signal });
  if (read !== undefined) await warmAll(read, signal);
  for (const copy of copies) await rm(copy);
  signal.throwIfAborted();
}

/** `warm` for every file of a directory. */
export async function warmAll(directory: string, signal: AbortSignal): Promise<void> {
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    if (entry.isFile()) await warm(join(entry.parentPath, entry.name), signal);
  }
}

/** Syncs a file and reads it into the page cache, so that the disk is not measured. */
export async function warm(path: string, signal: AbortSignal): Promise<void> {
  await using file = await open(path, 'r');
  await file.sync();
  const buffer = Buffer.alloc(BLOCK_BYTES);
  while ((await file.read(buffer, 0, buffer.length)).bytesRead > 0) signal.throwIfAborted();
}
