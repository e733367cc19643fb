import { chunkLength, pieceChunks } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId, Swarm, VerifiedPiece } from '@quarry/content';
import { imageSteps, packsIn, rangeNeeds, type ImageRange } from '@quarry/image';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import { getDescriptors } from '../resolving/descriptors.ts';
import type { ImageFileDeps } from './file-port.ts';

type FetchOptions = Abortable & Pick<NonNullable<Parameters<Swarm['fetch']>[1]>, 'onProgress' | 'onNoSource'>;

/**
 * Reads a short range from other hosts, bypassing the cache, so that a guest keeps running while the cache is full or
 * failing. `described` contains the descriptors that the caller has already loaded.
 * @throws ImageError IMAGE_UNKNOWN_LAYOUT, IMAGE_BAD_MANIFEST; the errors of `Swarm.fetch`
 */
export async function readUncached(
  deps: Pick<ImageFileDeps, 'swarm' | 'clock' | 'random'>,
  { manifest, described }: { readonly manifest: Manifest; readonly described: ReadonlyMap<PackId, PackDescriptor> },
  range: ImageRange,
  options: FetchOptions,
): Promise<Uint8Array> {
  const cache = { findPack: async (pack: PackId) => described.get(pack) };
  const needed = { ...manifest, packs: packsIn(manifest, [range]) };
  const descriptors = await getDescriptors({ ...deps, cache }, needed, { searchMs: 0, signal: options.signal });
  const descriptorOf = (pack: PackId): PackDescriptor => descriptors.get(pack) as PackDescriptor;
  const needs = await rangeNeeds(manifest, descriptorOf, [range]);
  const wants = Array.from(needs, ([pack, chunks]) => ({ pack, chunks, descriptor: descriptorOf(pack) }));

  const arrived = new Map<string, Uint8Array>();
  const onUncached = (piece: VerifiedPiece): void => {
    for (const [chunk, bytes] of chunksOfPiece(piece))
      arrived.set(`${piece.descriptor.id} ${chunk}`, new Uint8Array(bytes));
  };
  await deps.swarm.fetch(wants, { ...options, priority: 'urgent', onUncached });

  const result = new Uint8Array(range.to - range.from);
  for await (const step of imageSteps(manifest, descriptorOf, range))
    for (const { descriptor, firstChunk, count, at } of step.parts) {
      let offset = step.offset + at;
      for (let chunk = firstChunk; chunk < firstChunk + count; chunk += 1) {
        const bytes = arrived.get(`${descriptor.id} ${chunk}`);
        if (!bytes)
          throw new TypeError(`the fetch finished without delivering chunk ${chunk} of pack ${descriptor.id}`);
        const inRange = bytes.subarray(Math.max(0, range.from - offset), range.to - offset);
        result.set(inRange, Math.max(0, offset - range.from));
        offset += bytes.length;
      }
    }
  return result;
}

/**
 * Forwards the blocks, but rejects as soon as the cache becomes unavailable, because I/O on a hung disk cannot be
 * aborted.
 */
export async function* untilLoss<T>(
  blocks: AsyncGenerator<T, void>,
  loss: AbortSignal | undefined,
): AsyncGenerator<T, void, undefined> {
  try {
    for (;;) {
      loss?.throwIfAborted();
      const next = await unlessAborted(blocks.next(), { signal: loss });
      if (next.done) return;
      yield next.value;
    }
  } finally {
    void blocks.return();
  }
}

/** Yields the index within its pack and the data of each chunk in a piece. */
export function* chunksOfPiece({ descriptor, piece, mask, bytes }: VerifiedPiece): Generator<[number, Uint8Array]> {
  const { first, count } = pieceChunks(descriptor, piece);
  let at = 0;
  for (let i = 0; i < count; i += 1) {
    if (((mask >> i) & 1) === 0) continue;
    const length = chunkLength(descriptor, first + i);
    yield [first + i, bytes.subarray(at, at + length)];
    at += length;
  }
}
