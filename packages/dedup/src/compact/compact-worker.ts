/**
 * The worker process, which is the only part of `quarry compact` that opens images. It runs in the sandbox, in the
 * image directory. It reads one JSON request per line from stdin, and writes one JSON response per line to stdout.
 */
import { closeSync, constants, fstatSync, openSync, readSync, writeFileSync } from 'node:fs';
import { digestOf, isZero } from '@quarry/content/chunk-bytes';
import { CodedError, errorCode, messageOf } from '@quarry/runtime';
import { callLibc, isOpenForWriting, listExtents, shareBlocks, type DiskExtent } from '@quarry/runtime/linux';
import { shortDigestAt, ZEROS } from '../short-digest.ts';
import { BLOCK_BYTES, CALL_BLOCKS, stampOf, type Block, type BlockPosition } from './block-files.ts';

export type WorkerRequest =
  | { readonly kind: 'read'; readonly from: BlockPosition; readonly count: number }
  | { readonly kind: 'share'; readonly source: BlockPosition; readonly target: BlockPosition; readonly count: number };

export interface WorkerResponse {
  readonly blocks?: readonly Block[];
  readonly error?: { readonly code: string; readonly message: string };
}

const STDIN = 0;
const STDOUT = 1;
const POSIX_FADV_RANDOM = 1;
const { O_RDONLY, O_NOFOLLOW, O_NONBLOCK, O_NOATIME } = constants;

const buffer = Buffer.alloc(CALL_BLOCKS * BLOCK_BYTES);

function open({ name, stamp, block }: BlockPosition, opened: DisposableStack): { fd: number; position: number } {
  const fd = opened.adopt(openSync(name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOATIME), closeSync);
  if (stampOf(fstatSync(fd, { bigint: true })) !== stamp || isOpenForWriting(fd))
    throw new CodedError('EBUSY', `${name} is being written`);
  return { fd, position: block * BLOCK_BYTES };
}

function read(from: BlockPosition, count: number): readonly Block[] {
  using opened = new DisposableStack();
  const { fd, position } = open(from, opened);
  const length = count * BLOCK_BYTES;
  const extents = listExtents({ fd, position, length });
  const hole: Block = { digest: ZEROS, exclusiveBytes: 0 };
  if (extents.length === 0) return Array.from({ length: count }, () => hole);

  // Disable kernel read-ahead, which would exceed the rate limit.
  callLibc('int posix_fadvise(int, long, long, int)', fd, 0, 0, POSIX_FADV_RANDOM);
  if (readSync(fd, buffer, 0, length, position) < length) throw new CodedError('EIO', 'EIO: short read');
  const chunks = Array.from({ length: count }, (_, at) => buffer.subarray(at * BLOCK_BYTES, (at + 1) * BLOCK_BYTES));
  return chunks.map((chunk, at) => {
    const start = position + at * BLOCK_BYTES;
    const bytesIn = (extent: DiskExtent): number =>
      Math.min(extent.position + extent.length, start + BLOCK_BYTES) - Math.max(extent.position, start);
    const own = extents.filter((extent) => bytesIn(extent) > 0);
    const [first] = own;
    if (!first) return hole;
    return {
      digest: isZero(chunk) ? ZEROS : shortDigestAt(digestOf(chunk), 0),
      address: first.address + start - first.position,
      exclusiveBytes: own.reduce((sum, extent) => sum + (extent.isShared ? 0 : bytesIn(extent)), 0),
    };
  });
}

function handleRequest(request: WorkerRequest): WorkerResponse {
  try {
    if (request.kind === 'read') return { blocks: read(request.from, request.count) };
    using opened = new DisposableStack();
    shareBlocks(open(request.source, opened), open(request.target, opened), request.count * BLOCK_BYTES);
    return {};
  } catch (error) {
    return { error: { code: errorCode(error) ?? 'INTERNAL', message: messageOf(error) } };
  }
}

/**
 * Reads the next request, or returns undefined at the end of stdin. Avoids Node.js streams, which need system calls
 * that the sandbox denies.
 */
function receive(): WorkerRequest | undefined {
  for (let length = 0; ;) {
    const bytesRead = readSync(STDIN, buffer.subarray(length));
    if (bytesRead === 0) return undefined;
    length += bytesRead;
    const line = buffer.toString('utf8', 0, length);
    if (line.endsWith('\n')) return JSON.parse(line) as WorkerRequest;
  }
}

for (let request = receive(); request; request = receive())
  writeFileSync(STDOUT, `${JSON.stringify(handleRequest(request))}\n`);
