import { promisify } from 'node:util';
import { native } from './libc.ts';

const KEEP_SIZE = 1;
const PUNCH_HOLE = 2;

type Fallocate = (fd: number, mode: number, offset: number, length: number) => Promise<number>;
let loaded: Fallocate | undefined;

/**
 * Frees the disk space of a range, which then reads as zeros. The file keeps its size. See fallocate(2).
 * Resolves to false if the file system cannot do that. Runs on Node's pool, and never rejects.
 */
export async function punchHole(fd: number, offset: number, length: number): Promise<boolean> {
  try {
    loaded ??= promisify(native().libc.func('int fallocate64(int, int, int64_t, int64_t)').async) as Fallocate;
    return (await loaded(fd, KEEP_SIZE | PUNCH_HOLE, offset, length)) === 0;
  } catch {
    return false; // libc cannot be loaded
  }
}
