/** Reads a download's next block directly from the origin. This works even while the cache is full or unresponsive. */
import type { Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { hasRun, imageSteps, type ImageRange, type ImageStep, type VerifiedBlock } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { piecesOf } from '../direct/verified-steps.ts';
import type { OriginScan } from './origin-scan.ts';

interface DirectDeps {
  readonly cache: Pick<PackCache, 'present'>;
  readonly manifest: Manifest;
  readonly descriptorOf: (pack: PackId) => Promise<PackDescriptor>;
  readonly scan: Pick<OriginScan, 'cursor' | 'write'>;
}

/**
 * An origin request stops before a cached run of at least this size. A new request costs Glance as much time as sending
 * 4 MiB.
 */
const MIN_SKIPPED_BYTES = 4 * 2 ** 20;

/**
 * Returns the first block of the range, verified against its chunk digests, and caches it in the background.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; the errors of `OriginCursor.read` and `imageSteps`
 */
export async function readDirectly(deps: DirectDeps, range: ImageRange, { signal }: Abortable): Promise<VerifiedBlock> {
  const { cache, manifest, descriptorOf, scan } = deps;
  const to = Math.min(range.to, scan.cursor.endFor(range.from));
  const { value: step } = await imageSteps(manifest, descriptorOf, { from: range.from, to }).next();
  if (!step) throw new TypeError(`byte ${range.from} is outside the requested range`);
  const { offset, length, parts } = step;
  if (parts.length === 0) return { offset, length, bytes: undefined };
  const findEnd = (): Promise<number> => endOfMissing(cache, imageSteps(manifest, descriptorOf, range));
  const bytes = await scan.cursor.read({ from: offset, to: offset + length }, findEnd, { signal });
  void scan.write(parts.flatMap((part) => piecesOf(part, bytes)));
  return { offset, length, bytes };
}

/** Returns the end offset of the last uncached step before a long cached run. */
async function endOfMissing(cache: DirectDeps['cache'], steps: AsyncIterable<ImageStep>): Promise<number> {
  let end: number | undefined;
  for await (const { offset, length, parts } of steps) {
    const isPresent = parts.every((part) => hasRun(cache.present(part.descriptor.id), part.firstChunk, part.count));
    if (end === undefined || !isPresent) end = offset + length;
    else if (offset + length - end >= MIN_SKIPPED_BYTES) break;
  }
  return end ?? 0;
}
