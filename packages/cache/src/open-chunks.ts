import { open, type FileHandle } from 'node:fs/promises';
import { addChunk, createChunkSet, hasChunk } from '@quarry/content';
import type { OpenChunks, PackDescriptor } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { ioError } from './errors.ts';
import type { KnownPack } from './known-pack.ts';
import { absentError } from './pack-reader.ts';
import { bytesOfRun, isFilling, isInSource, placesOf, type PackSource, type Place } from './pack-source.ts';
import { packFile } from './cache-directory.ts';
import type { PackCacheParts } from './cache-parts.ts';

export type OpenParts = Pick<PackCacheParts, 'directory' | 'files' | 'sources' | 'marks'>;

/**
 * See `ChunkFiles.open`. The caller is registered as a user of the pack. Drops the chunks of a file that is gone.
 * @throws CacheError CACHE_CHUNK_ABSENT, CACHE_IO
 */
export async function openChunks(
  parts: OpenParts,
  pack: KnownPack,
  descriptor: PackDescriptor,
  chunks: readonly number[],
): Promise<OpenChunks> {
  const findAbsent = (): number | undefined => chunks.find((chunk) => !hasChunk(pack.presence.present, chunk));
  for (;;) {
    const absent = pack.isRemoved ? chunks[0] : findAbsent();
    if (absent !== undefined) throw absentError(pack.id, absent);
    const { failures } = pack;
    const { source, lossCount } = pack.presence;
    const places = chunks.flatMap((first) => placesOf(source, descriptor, { first, count: 1 }));
    await using opened = new AsyncDisposableStack();
    const handles = new Map<Place['source'], FileHandle | undefined>();
    for (const file of new Set(places.map((place) => place.source)))
      handles.set(file, opened.use(await openFile(parts, pack, file)));
    if (pack.presence.lossCount !== lossCount) continue; // the chunks may have moved
    const lost = places.find((place) => handles.get(place.source) === undefined);
    if (lost) {
      await dropFile(parts, pack, descriptor, lost.source);
      continue;
    }
    const kept = opened.move();
    return {
      ranges: places.map((place) => ({
        fd: (handles.get(place.source) as FileHandle).fd,
        position: place.position,
        length: bytesOfRun(descriptor, place),
      })),
      isIntact: () => pack.failures === failures && findAbsent() === undefined,
      [Symbol.asyncDispose]: () => kept.disposeAsync(),
    };
  }
}

/** Opens the source, or else the pack's own file. Undefined if it is missing or has changed. */
async function openFile(
  { directory, files, sources }: OpenParts,
  pack: KnownPack,
  source: PackSource | undefined,
): Promise<FileHandle | undefined> {
  // The path may name another file than the one that the cache has open.
  const reopen = ({ fd }: FileHandle): Promise<FileHandle> => open(`/proc/self/fd/${fd}`, 'r');
  try {
    if (source && !isFilling(source)) return await sources.use(source, reopen);
    return await files.use(source?.path ?? packFile(directory.packs, pack.id), { create: false }, reopen);
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return undefined;
    throw ioError(error, `reading pack ${pack.id}`, { pack: pack.id });
  }
}

/** Drops the chunks that lie in the source, or else those in the pack's own file. */
async function dropFile({ marks }: OpenParts, pack: KnownPack, descriptor: PackDescriptor, source?: PackSource) {
  const chunks = createChunkSet(descriptor.chunkCount);
  for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1)
    if (isInSource(pack.presence.source, chunk) === (source !== undefined)) addChunk(chunks, chunk);
  await marks.drop(pack, descriptor, chunks);
}
