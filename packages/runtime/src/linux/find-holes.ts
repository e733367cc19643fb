import { once } from 'node:events';
import { close } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { Worker } from 'node:worker_threads';
import type { FileHole } from '../files.ts';
import { duplicateDescriptor } from './libc.ts';

export interface HoleSearch {
  readonly fd: number;
  readonly size: number;
  readonly minBytes: number;
}

const SCRIPT = new URL(`./holes-worker.${import.meta.url.endsWith('.ts') ? 'ts' : 'js'}`, import.meta.url);
/** Reading 64 MiB of zeros takes as long as starting a thread, so smaller holes are not worth detecting. */
const MIN_HOLE_BYTES = 64 * 2 ** 20;

/**
 * Returns the holes of at least `minBytes` in a sparse file, in order, and moves the file's offset. Returns an empty
 * list if the holes total less than 64 MiB or cannot be detected, or if the signal aborts. The search has its own
 * thread, because it calls lseek(2) twice per hole, and each call can wait for a disk or a file server.
 */
export async function findHoles(
  file: FileHandle,
  { signal, minBytes = MIN_HOLE_BYTES }: { readonly signal: AbortSignal; readonly minBytes?: number },
): Promise<readonly FileHole[]> {
  const { size, blocks } = await file.stat();
  if (size - blocks * 512 < MIN_HOLE_BYTES) return [];
  let fd: number | undefined;
  let worker: Worker | undefined;
  try {
    // After an abort, the thread can outlive the caller's descriptor.
    fd = duplicateDescriptor(file.fd);
    worker = new Worker(SCRIPT, { name: 'holes-worker', workerData: { fd, size, minBytes } satisfies HoleSearch });
    const [holes] = await once(worker, 'message', { signal });
    return holes as FileHole[];
  } catch {
    return []; // the caller then reads the whole file, which also reports any I/O error
  } finally {
    void release(worker, fd);
  }
}

async function release(worker: Worker | undefined, fd: number | undefined): Promise<void> {
  // Nobody needs the result any more, and the file was only read, so errors do not matter.
  await worker?.on('error', () => {}).terminate();
  if (fd !== undefined) close(fd, () => {});
}
