import { readSync } from 'node:fs';
import type { FileRange } from '@quarry/runtime';

/** Returns the concatenated data of all ranges. Each batch is read before the next one is requested. */
export async function readBatches(batches: AsyncIterable<readonly FileRange[]>): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const ranges of batches) parts.push(readRanges(ranges));
  return Buffer.concat(parts);
}

export function readRanges(ranges: readonly FileRange[]): Buffer {
  const read = ({ fd, position, length }: FileRange): Buffer => {
    const bytes = Buffer.alloc(length);
    return bytes.subarray(0, readSync(fd, bytes, 0, length, position));
  };
  return Buffer.concat(ranges.map(read));
}
