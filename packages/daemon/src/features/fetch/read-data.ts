/** Reads ranges of an active download from the daemon (`readFetch`), skipping blocks of zeros. */
import { isZero, type ByteRange } from '@quarry/content';
import { messageOf, readOverHttp, recycleBlock, type Abortable, type DataResponse } from '@quarry/runtime';
import { controlSockets } from '../../common/fallback-path.ts';
import { readFetch } from '../../control/control-api.ts';
import { ControlError } from '../../control/control-error.ts';

export interface FetchAddress {
  readonly socketPath: string;
  /** The ID that was passed to `startFetch`. */
  readonly id: string;
}

export interface DataPart {
  readonly bytes: Uint8Array;
  /** Offset in the image. */
  readonly offset: number;
}

/** Granularity of zero detection, equal to the qcow2 cluster size. */
const BLOCK_BYTES = 64 * 1024;

/**
 * Yields the non-zero parts in order. Each buffer is valid only until the next part is requested.
 * @throws ControlError CONTROL_LOST
 */
export async function* readData(
  address: FetchAddress,
  ranges: readonly ByteRange[],
  options: Abortable,
): AsyncGenerator<DataPart, void, undefined> {
  try {
    for (const range of ranges) {
      const { body } = await requestRange(address, range, options);
      let { offset } = range;
      for await (const bytes of body as AsyncIterable<Uint8Array>) {
        yield* withoutZeros({ bytes, offset });
        offset += bytes.length;
        recycleBlock(bytes);
      }
      if (offset !== range.offset + range.length)
        throw new Error('the response length does not match the requested range');
    }
  } catch (cause) {
    const message = `the daemon at ${address.socketPath} stopped sending the image: ${messageOf(cause)}`;
    throw new ControlError('CONTROL_LOST', message, { cause, canRetry: true });
  }
}

async function requestRange(address: FetchAddress, range: ByteRange, { signal }: Abortable): Promise<DataResponse> {
  const path = readFetch.path.replace('*', address.id);
  const wanted = `bytes=${range.offset}-${range.offset + range.length - 1}`;
  const headers = ['Host', 'quarry', 'Range', wanted];
  const requestAt = (socketPath: string) => readOverHttp({ socketPath, path, headers, signal });
  const [primary, fallback] = controlSockets(address.socketPath);
  // A daemon whose disk has failed listens on the fallback socket.
  const answer = await requestAt(primary).catch(() => requestAt(fallback));
  if (answer?.status === 206) return answer;
  answer?.body.destroy();
  throw new Error(`unexpected HTTP status ${answer?.status}`);
}

/**
 * Splits data into maximal runs that contain no all-zero block. Blocks are aligned to image offsets, so that the
 * skipped ones become holes in the file.
 */
function withoutZeros({ bytes, offset }: DataPart): DataPart[] {
  const runs: { from: number; to: number }[] = [];
  for (let from = 0; from < bytes.length;) {
    const to = Math.min(bytes.length, from + BLOCK_BYTES - ((offset + from) % BLOCK_BYTES));
    const last = runs.at(-1);
    const isData = !isZero(bytes.subarray(from, to));
    if (isData && last?.to === from) last.to = to;
    else if (isData) runs.push({ from, to });
    from = to;
  }
  return runs.map(({ from, to }) => ({ bytes: bytes.subarray(from, to), offset: offset + from }));
}
