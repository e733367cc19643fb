/**
 * Node has four threads for all calls on files. A call on a file system that hangs keeps its thread, also after a
 * timeout. So four such calls would stop the disk of this host, too.
 */
import { resolve } from 'node:path';
import { createKeyedSemaphore, createSemaphore, type AbortOptions } from './concurrency.ts';

const threadsOfDirectory = createKeyedSemaphore(2);
const threadsOfAll = createSemaphore(3);

/**
 * Runs `work` on a directory of another program, which may be a network share. `work` makes one system call at a time,
 * and must not call this function. The signal ends only the wait for a thread.
 */
export function inForeignDirectory<T>(directory: string, work: () => Promise<T>, options?: AbortOptions): Promise<T> {
  return threadsOfDirectory(resolve(directory), () => threadsOfAll.run(work, options), options);
}
