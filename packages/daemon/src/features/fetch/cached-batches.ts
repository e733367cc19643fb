/**
 * The daemon's side of cloning a cached image. The caller receives read-only descriptors of the cache's files, which
 * reveals nothing, because only the cache's owner and root can open the control socket.
 */
import { stat } from 'node:fs/promises';
import { fixed64k, type Manifest } from '@quarry/content';
import { createDescriptorCache, isAllPresent, openBatch, rangeOf, type ImageRange } from '@quarry/image';
import { errorCode, type Abortable } from '@quarry/runtime';
import { sendMessage } from '@quarry/runtime/linux';
import type { FetchBatch } from '../../common/call-types.ts';
import { dataRangesOf } from './forward-reader.ts';
import type { OpenFetchDeps } from './open-fetch.ts';

/** Resolves to undefined unless the image is fully cached, in chunks that are aligned to file system blocks. */
export async function findCacheDevice(
  { cache, cacheDirectory }: Pick<OpenFetchDeps, 'cache'> & { readonly cacheDirectory?: string | undefined },
  manifest: Manifest,
): Promise<number | undefined> {
  if (cacheDirectory === undefined || manifest.chunker.name !== fixed64k.name) return undefined;
  if (!isAllPresent(cache, manifest, rangeOf(manifest.imageBytes))) return undefined;
  // A download can continue without the cache's disk.
  return (await stat(cacheDirectory).catch(() => undefined))?.dev;
}

interface BatchOptions extends Abortable {
  readonly channelFd: number;
  readonly onSent: (bytes: number) => void;
}

/**
 * Verifies each batch on the device, sends its descriptors, and keeps its files open until the next one is requested.
 * @throws ImageError IMAGE_BAD_MANIFEST; system errors of the channel; the signal's reason
 */
export async function* sendBatches(
  deps: OpenFetchDeps,
  manifest: Manifest,
  { channelFd, onSent, signal }: BatchOptions,
): AsyncGenerator<FetchBatch, FetchBatch> {
  using held = new DisposableStack();
  held.adopt(deps.cache.reference(manifest.packs), (reference) => reference.release());
  const descriptorOf = createDescriptorCache(deps, manifest, { signal });
  /** The data that has not been sent, with the next range last. */
  const rest: ImageRange[] = dataRangesOf(manifest, 1)
    .map(({ offset, length }) => ({ from: offset, to: offset + length }))
    .reverse();
  const take = (length: number): number => {
    const { from, to } = rest.pop() as ImageRange;
    if (from + length < to) rest.push({ from: from + length, to });
    return from;
  };
  while (rest.length > 0) {
    await using batch = await openBatch(deps, manifest, fromLast(rest), { descriptorOf, signal }).catch(
      unlessCacheFailed,
    );
    if (!batch) return { kind: 'incomplete' };
    const fds = [...new Set(batch.ranges.map(({ fd }) => fd))];
    for (const fd of fds) sendMessage(channelFd, { data: Buffer.alloc(1), fd });
    const ranges = batch.ranges.map(({ fd, position, length }) => ({
      file: fds.indexOf(fd),
      position,
      length,
      to: take(length),
    }));
    yield { kind: 'ranges', fileCount: fds.length, ranges };
    if (!batch.isIntact()) return { kind: 'incomplete' };
    onSent(batch.length);
  }
  return { kind: 'complete' };
}

function* fromLast<T>(items: readonly T[]): Generator<T> {
  for (let i = items.length - 1; i >= 0; i -= 1) yield items[i] as T;
}

/** An ordinary read has other sources than the cache, so these errors need not fail the download. */
function unlessCacheFailed(error: unknown): undefined {
  if (errorCode(error) === 'IMAGE_CACHE_FAILED' || errorCode(error) === 'IMAGE_UNKNOWN_LAYOUT') return undefined;
  throw error;
}
