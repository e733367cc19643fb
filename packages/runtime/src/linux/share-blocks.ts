/** Lets files share blocks on XFS and btrfs. See ioctl_fideduperange(2). */
import { promisify } from 'node:util';
import { native } from './libc.ts';

const FIDEDUPERANGE = 0xc0189436;
/** btrfs compares at most this many bytes in one call. */
const MAX_CALL_BYTES = 16 * 2 ** 20;
/** The largest block size of XFS. Offsets and lengths must be multiples of the block size. */
const BLOCK_BYTES = 65536;
/** `struct file_dedupe_range` with one `struct file_dedupe_range_info`: offsets of the fields, and the size. */
const FIELD = { from: 0, length: 8, count: 16, fd: 24, to: 32, shared: 40, status: 48, end: 56 };

type Ioctl = (fd: number, request: number, argument: Buffer) => Promise<number>;
let loaded: Ioctl | undefined;

/** Runs on Node's pool. Resolves to -1 after an error, also where libc cannot be loaded. */
async function ioctl(fd: number, request: number, argument: Buffer): Promise<number> {
  try {
    loaded ??= promisify(native().libc.func('int ioctl(int, unsigned long, void *)').async) as Ioctl;
    return await loaded(fd, request, argument);
  } catch {
    return -1; // libc cannot be loaded, so no blocks are shared
  }
}

/**
 * Asks the kernel to store equal ranges of two open files only once. The kernel compares the bytes, so the content of
 * neither file can change. Returns the number of shared bytes: 0 on other file systems. Never rejects.
 */
export async function shareBlocks(
  fromFd: number,
  toFd: number,
  ranges: Iterable<{ readonly from: number; readonly to: number; readonly bytes: number }>,
): Promise<number> {
  let sharedBytes = 0;
  for (const { from, to, bytes } of ranges) {
    const wholeBytes = from % BLOCK_BYTES === 0 && to % BLOCK_BYTES === 0 ? bytes - (bytes % BLOCK_BYTES) : 0;
    for (let done = 0; done < wholeBytes; done += MAX_CALL_BYTES) {
      const argument = Buffer.alloc(FIELD.end);
      argument.writeBigUInt64LE(BigInt(from + done), FIELD.from);
      argument.writeBigUInt64LE(BigInt(Math.min(MAX_CALL_BYTES, wholeBytes - done)), FIELD.length);
      argument.writeUInt16LE(1, FIELD.count);
      argument.writeBigInt64LE(BigInt(toFd), FIELD.fd);
      argument.writeBigUInt64LE(BigInt(to + done), FIELD.to);
      const result = await ioctl(fromFd, FIDEDUPERANGE, argument);
      const status = argument.readInt32LE(FIELD.status); // 0: shared, 1: the bytes differ, below 0: an error
      if (result !== 0 || status < 0) return sharedBytes;
      if (status === 0) sharedBytes += Number(argument.readBigUInt64LE(FIELD.shared));
    }
  }
  return sharedBytes;
}
