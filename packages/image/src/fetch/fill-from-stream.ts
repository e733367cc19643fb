import { chunkLength, copyChunkSet, hasChunk, removeChunk, verifyPiece } from '@quarry/content';
import type { ChunkSet, Manifest, PackDescriptor, PackId, PackStore, PackWant } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Waiting } from '@quarry/runtime';
import { ImageError, storeFailure } from '../image-error.ts';
import { readAhead } from '../ingest/source-blocks.ts';
import { imageDefaults } from '../options.ts';

/** Chunks of one piece, in ascending order, that were read but not written yet. */
interface Gathering {
  readonly descriptor: PackDescriptor;
  readonly piece: number;
  mask: number;
  readonly chunks: Uint8Array[];
}

/**
 * Takes wanted chunks from a stream of the whole image, if peers have failed and the origin has no ranges.
 * Stops reading after the last of them. Resolves to the bytes that were kept.
 * @throws ImageError IMAGE_SOURCE_FAILED, IMAGE_ORIGIN_DIFFERS, IMAGE_NO_SPACE, IMAGE_STORE_FAILED; the signal's reason
 */
export async function fillFromStream(
  deps: { readonly store: PackStore },
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  wants: readonly PackWant[],
  stream: AsyncIterable<Uint8Array>,
  options: Waiting = {},
): Promise<number> {
  const { signal } = options;
  const left = new Map<PackId, ChunkSet>(wants.map(({ pack, chunks }) => [pack, copyChunkSet(chunks)]));
  let filledBytes = 0;
  let gathering: Gathering | undefined;
  const write = async (): Promise<void> => {
    if (!gathering) return;
    filledBytes += await writeVerified(deps.store, manifest, gathering, signal);
    gathering = undefined;
  };
  const reader = createStreamReader(manifest, stream, signal);
  try {
    let position = 0;
    for (const { descriptor, chunk, offset } of wantedInOrder(manifest, descriptorOf, left)) {
      const bytes = await reader.take(offset - position, chunkLength(descriptor, chunk));
      position = offset + bytes.length;
      const piece = Math.floor(chunk / descriptor.chunksPerPiece);
      const bit = 1 << (chunk - piece * descriptor.chunksPerPiece);
      if (gathering?.descriptor !== descriptor || gathering.piece !== piece || gathering.mask > bit) await write();
      gathering ??= { descriptor, piece, mask: 0, chunks: [] };
      gathering.mask |= bit;
      gathering.chunks.push(bytes);
    }
    await write();
    return filledBytes;
  } finally {
    await reader.close();
  }
}

/** Each wanted chunk once, in the order in which the image has them. */
function* wantedInOrder(
  manifest: Manifest,
  descriptorOf: (pack: PackId) => PackDescriptor,
  left: ReadonlyMap<PackId, ChunkSet>,
): Generator<{ readonly descriptor: PackDescriptor; readonly chunk: number; readonly offset: number }> {
  const { count, offsets, packs, firstChunks, chunkCounts } = manifest.extents;
  for (let extent = 0; extent < count; extent += 1) {
    const pack = manifest.packs[packs[extent] ?? -1];
    const wanted = pack === undefined ? undefined : left.get(pack);
    if (pack === undefined || wanted === undefined) continue;
    const descriptor = descriptorOf(pack);
    const first = firstChunks[extent] ?? 0;
    let offset = offsets[extent] ?? 0;
    for (let chunk = first; chunk < first + (chunkCounts[extent] ?? 0); chunk += 1) {
      if (hasChunk(wanted, chunk)) {
        removeChunk(wanted, chunk);
        yield { descriptor, chunk, offset };
      }
      offset += chunkLength(descriptor, chunk);
    }
  }
}

async function writeVerified(
  store: PackStore,
  manifest: Manifest,
  { descriptor, piece, mask, chunks }: Gathering,
  signal: AbortSignal | undefined,
): Promise<number> {
  const bytes = Buffer.concat(chunks);
  let verified: ReturnType<typeof verifyPiece>;
  try {
    verified = verifyPiece(descriptor, piece, mask, bytes);
  } catch (cause) {
    const message = `the image that the origin sent does not match manifest ${manifest.id}: the image changed, or the manifest is wrong`;
    throw new ImageError('IMAGE_ORIGIN_DIFFERS', message, { details: { pack: descriptor.id, piece }, cause });
  }
  await store.writePiece(verified, { signal }).catch((error: unknown) => {
    throw storeFailure('chunks of a stream were stored', error, signal);
  });
  return bytes.length;
}

interface StreamReader {
  /** Skips `skipBytes`, then returns the next `length` bytes in a new buffer. */
  take(skipBytes: number, length: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

function createStreamReader(
  manifest: Manifest,
  stream: AsyncIterable<Uint8Array>,
  signal: AbortSignal | undefined,
): StreamReader {
  const buffers = readAhead(stream, { maxBytes: imageDefaults.maxReadAheadBytes, signal });
  let current: Uint8Array = new Uint8Array(0);
  const refill = async (): Promise<void> => {
    let next: IteratorResult<Uint8Array, void>;
    try {
      next = await buffers.next();
    } catch (cause) {
      if (signal?.aborted) throw signal.reason;
      throw new ImageError('IMAGE_SOURCE_FAILED', `cannot read the image: ${messageOf(cause)}`, {
        cause,
        canRetry: true,
      });
    }
    if (next.done === true) {
      const message = `the image that the origin sent ended before the last chunk of manifest ${manifest.id}`;
      throw new ImageError('IMAGE_ORIGIN_DIFFERS', message, { details: { manifest: manifest.id } });
    }
    current = next.value;
  };
  return {
    async take(skipBytes, length) {
      for (let skip = skipBytes; skip > 0; ) {
        if (current.length === 0) await refill();
        const count = Math.min(skip, current.length);
        current = current.subarray(count);
        skip -= count;
      }
      const taken = new Uint8Array(length);
      for (let at = 0; at < length; ) {
        if (current.length === 0) await refill();
        const count = Math.min(length - at, current.length);
        taken.set(current.subarray(0, count), at);
        current = current.subarray(count);
        at += count;
      }
      return taken;
    },
    async close() {
      await buffers.return();
    },
  };
}
