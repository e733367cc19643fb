/** Frees the blocks of a part of a file. See fallocate(2). */
import { promisify } from 'node:util';
import { native } from './libc.ts';

/** FALLOC_FL_KEEP_SIZE and FALLOC_FL_PUNCH_HOLE. */
const PUNCH_HOLE = 3;

type Fallocate = (fd: number, mode: number, position: number, bytes: number) => Promise<number>;
let fallocate: Fallocate | undefined;

/** The range reads as zeros afterwards. Does nothing on a file system without holes. Never rejects. */
export async function punchHole(fd: number, position: number, bytes: number): Promise<void> {
  try {
    fallocate ??= promisify(native().libc.func('int fallocate(int, int, int64_t, int64_t)').async) as Fallocate;
    await fallocate(fd, PUNCH_HOLE, position, bytes);
  } catch {
    // libc cannot be loaded
  }
}
