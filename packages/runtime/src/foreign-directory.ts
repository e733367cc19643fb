/**
 * Limits how many threads other programs' directories can occupy. Node.js runs all file system calls on a pool of four
 * threads. A call on a hung file system occupies its thread even after a timeout, so four such calls would also block
 * all I/O to the local disk.
 */
import { resolve } from 'node:path';
import { createKeyedSemaphore, createSemaphore, type AbortOptions } from './concurrency.ts';

const threadsOfDirectory = createKeyedSemaphore(2);
const threadsOfAll = createSemaphore(3);

/**
 * Runs `work` on another program's directory, which may be a network share, using a limited number of pool threads.
 * `work` must make only one system call at a time, and must not call this function recursively. The signal only cancels
 * the wait for a thread.
 */
export function inForeignDirectory<T>(directory: string, work: () => Promise<T>, options?: AbortOptions): Promise<T> {
  return threadsOfDirectory(resolve(directory), () => threadsOfAll.run(work, options), options);
}
