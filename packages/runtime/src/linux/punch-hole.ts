import { promisify } from 'node:util';
import { native } from './libc.ts';

type Fallocate = (fd: number, mode: number, offset: number, length: number) => Promise<number>;
/** FALLOC_FL_PUNCH_HOLE and FALLOC_FL_KEEP_SIZE. */
const PUNCH_HOLE = 0x03;
let fallocate: Fallocate | undefined;

/** Turns a range of a file into zeros and frees its blocks, on the thread pool. See fallocate(2). */
export async function punchHole(fd: number, position: number, length: number): Promise<void> {
  fallocate ??= promisify(native().libc.func('int fallocate(int, int, int64_t, int64_t)').async) as Fallocate;
  if ((await fallocate(fd, PUNCH_HOLE, position, length)) !== 0) throw new Error('cannot punch a hole in the file');
}
