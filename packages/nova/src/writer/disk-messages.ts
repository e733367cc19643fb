/**
 * The protocol for sending a disk to the disk writer. Node.js sockets cannot carry file descriptors, so they travel
 * over a second connection, called the channel.
 *
 * 1. The daemon opens the channel with an HTTP upgrade, and refers to it by name in its request.
 * 2. The request body starts with the two cluster lists (data and zeroed), as 32-bit numbers.
 * 3. The disk writer responds with the line `NEXT`. The daemon sends the descriptors of one batch over the channel
 *    first, and then a table in the body, so the disk writer never has to wait on the channel.
 * 4. Step 3 repeats until the daemon sends `END_OF_BATCHES`. The digests of the clusters follow.
 * 5. The disk writer reads the disk back. If clusters do not match, it sends a `DIFFERS` line for each, and steps 3 to 5
 *    repeat for these clusters. The body therefore stays open until the response ends.
 *
 * A table consists of 64-bit floats: the number of files and the number of ranges, followed by the file index, position
 * and length of each range.
 */
import { close } from 'node:fs';
import { promisify } from 'node:util';
import { limits } from '@quarry/content';
import type { FileRange } from '@quarry/runtime';
import { receiveDescriptor } from '@quarry/runtime/linux';
import { badRequest, type NewDisk } from './disk-writer.ts';

/**
 * The value of the `Upgrade` header that opens a channel. The request path is a slash followed by the channel's name.
 */
export const CHANNEL_PROTOCOL = 'descriptors';

const END_RANGE_COUNT = -1;
/** The table that follows the last batch. */
export const END_OF_BATCHES: Uint8Array = new Uint8Array(Float64Array.of(0, END_RANGE_COUNT).buffer);

const MAX_FILES = 64;
const MAX_RANGES = 4096;
const FIELDS_PER_RANGE = 3;

/** Returns a batch's file descriptors, in the order in which to send them, and its table. */
export function encodeBatch(ranges: readonly FileRange[]): { readonly fds: number[]; readonly table: Uint8Array } {
  const fds = [...new Set(ranges.map(({ fd }) => fd))];
  const fields = ranges.flatMap(({ fd, position, length }) => [fds.indexOf(fd), position, length]);
  return { fds, table: new Uint8Array(Float64Array.from([fds.length, ranges.length, ...fields]).buffer) };
}

export interface DiskRequest {
  readonly body: AsyncIterable<Uint8Array>;
  readonly clusterCount: number;
  readonly dataCount: number;
  readonly zeroedCount: number;
  /** Returns the channel's file descriptor. */
  readonly channel: () => number;
  readonly requestBatch: () => void;
  readonly reportDiffering: (clusters: Uint32Array) => void;
}

/**
 * Reads the cluster lists. The batches and digests are read on demand.
 * @throws WriterError WRITER_BAD_REQUEST
 */
export async function decodeDisk(request: DiskRequest): Promise<Omit<NewDisk, 'instance' | 'baseImage'>> {
  const body = createReader(request.body);
  const readList = async (count: number): Promise<Uint32Array> => {
    if (!isCount(count, request.clusterCount))
      throw badRequest(`invalid cluster list length ${count} for a disk of ${request.clusterCount} clusters`);
    return await body.fill(new Uint32Array(count));
  };
  const data = await readList(request.dataCount);
  const zeroed = await readList(request.zeroedCount);
  return {
    data,
    zeroed,
    batches: readBatches(body, request),
    digestsOf: ({ length }) => body.fill(new Uint8Array(length * limits.digestBytes)),
    reread(clusters) {
      request.reportDiffering(clusters);
      return readBatches(body, request);
    },
  };
}

async function* readBatches(body: Reader, { channel, requestBatch }: DiskRequest): AsyncGenerator<FileRange[]> {
  const channelFd = channel();
  for (;;) {
    requestBatch();
    const [fileCount = 0, rangeCount = 0] = await body.fill(new Float64Array(2));
    if (rangeCount === END_RANGE_COUNT) return;
    if (!isCount(fileCount, MAX_FILES) || !isCount(rangeCount, MAX_RANGES))
      throw badRequest(`invalid batch of ${rangeCount} ranges in ${fileCount} files`);
    const table = await body.fill(new Float64Array(rangeCount * FIELDS_PER_RANGE));
    await using files = new AsyncDisposableStack();
    const fds = Array.from({ length: fileCount }, () => files.adopt(receiveFile(channelFd), closeFile));
    yield Array.from({ length: rangeCount }, (_, i) => rangeOf(table.subarray(i * FIELDS_PER_RANGE), fds));
  }
}

function receiveFile(channelFd: number): number {
  const fd = receiveDescriptor(channelFd);
  if (fd === undefined) throw badRequest("a file descriptor for the disk's data did not arrive");
  return fd;
}

/**
 * The table contains indexes into `fds`. Raw descriptor numbers would let the daemon refer to one of the disk writer's
 * own open files.
 */
function rangeOf([file = -1, position = -1, length = -1]: Float64Array, fds: readonly number[]): FileRange {
  const fd = fds[file];
  if (fd === undefined) throw badRequest('a range refers to a file that is not in its batch');
  return { fd, position, length };
}

/** Closes on the thread pool, because a descriptor from the daemon may belong to a file system that hangs. */
export const closeFile: (fd: number) => Promise<void> = promisify(close);

function isCount(count: number, max: number): boolean {
  return Number.isInteger(count) && count >= 0 && count <= max;
}

interface Reader {
  fill<Target extends Uint8Array | Uint32Array | Float64Array>(target: Target): Promise<Target>;
}

function createReader(bytes: AsyncIterable<Uint8Array>): Reader {
  const parts = bytes[Symbol.asyncIterator]();
  let rest: Uint8Array = new Uint8Array();
  const hasMore = async (): Promise<boolean> => {
    while (rest.length === 0) {
      const next = await parts.next();
      if (next.done) return false;
      rest = next.value;
    }
    return true;
  };
  return {
    async fill(numbers) {
      const target = new Uint8Array(numbers.buffer);
      for (let filled = 0; filled < target.length;) {
        if (!(await hasMore())) throw badRequest('the disk request is truncated');
        const part = rest.subarray(0, target.length - filled);
        target.set(part, filled);
        filled += part.length;
        rest = rest.subarray(part.length);
      }
      return numbers;
    },
  };
}
