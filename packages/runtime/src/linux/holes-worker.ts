/** The thread of `findHoles`. It posts the list of holes, or throws if the file system reports an error. */
import { parentPort, workerData } from 'node:worker_threads';
import { errorCode } from '../coded-error.ts';
import type { FileHole } from '../files.ts';
import type { HoleSearch } from './find-holes.ts';
import { callLibc } from './libc.ts';

const SEEK_DATA = 3;
const SEEK_HOLE = 4;

const { fd, size, minBytes } = workerData as HoleSearch;

function seek(from: number, whence: number): number {
  try {
    return Math.min(size, callLibc('int64_t lseek(int, int64_t, int)', fd, from, whence));
  } catch (error) {
    if (errorCode(error) === 'ENXIO') return size; // there is no more data
    throw error;
  }
}

const holes: FileHole[] = [];
for (let offset = seek(0, SEEK_HOLE); offset < size;) {
  const end = seek(offset, SEEK_DATA);
  if (end - offset >= minBytes) holes.push({ offset, length: end - offset });
  // Always advance, because some FUSE file systems return the offset that they were given.
  const next = seek(end, SEEK_HOLE);
  offset = next > offset ? next : size;
}
parentPort?.postMessage(holes);
