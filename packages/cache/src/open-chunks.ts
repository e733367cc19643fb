import { open, type FileHandle } from 'node:fs/promises';
import { addChunk, chunkLength, createChunkSet, findDiffering } from '@quarry/content';
import type { ChunkRun, OpenChunks, PackDescriptor } from '@quarry/content';
import { errorCode, type FileRange } from '@quarry/runtime';
import { ioError } from './errors.ts';
import type { KnownPack } from './known-pack.ts';
import { absentError } from './pack-reader.ts';
import { bytesBetween, bytesOfRun, chunksOfRun, isFilling, isInSource, placesOf } from './pack-source.ts';
import type { PackSource, Place } from './pack-source.ts';
import { firstAbsent } from './present-chunks.ts';
import { packFile } from './cache-directory.ts';
import type { PackCacheParts } from './cache-parts.ts';

export type OpenParts = Pick<PackCacheParts, 'directory' | 'files' | 'sources' | 'marks'>;

/**
 * Implements `ChunkFiles.open`. The caller must have marked the pack as in use (see `PackLifecycle.using`). If a file
 * is missing, its chunks are dropped.
 * @throws CacheError CACHE_CHUNK_ABSENT, CACHE_IO
 */
export async function openChunks(
  parts: OpenParts,
  pack: KnownPack,
  descriptor: PackDescriptor,
  runs: readonly ChunkRun[],
): Promise<OpenChunks> {
  const findAbsent = (): number | undefined =>
    runs.map((run) => firstAbsent(pack.presence, run)).find((chunk) => chunk !== undefined);
  for (;;) {
    const absent = pack.isRemoved ? runs[0]?.first : findAbsent();
    if (absent !== undefined) throw absentError(pack.id, absent);
    const { failures } = pack;
    const { source, lossCount } = pack.presence;
    const placesOfRuns = runs.map((run) => placesOf(source, descriptor, run));
    const places = placesOfRuns.flat();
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
    const fileOf = ({ source: file }: Pick<Place, 'source'>): FileHandle => handles.get(file) as FileHandle;
    return {
      ranges: placesOfRuns.map((ofRun) =>
        ofRun.map((place) => ({
          fd: fileOf(place).fd,
          position: place.position,
          length: bytesOfRun(descriptor, place),
        })),
      ),
      async findDamaged(digestRanges, needsVerification = () => true) {
        // A map, so that a chunk is hashed only once however often an image repeats it.
        const wanted = new Map<number, FileRange>();
        for (const place of places)
          for (const chunk of chunksOfRun(place).filter(needsVerification)) {
            const position = place.position + bytesBetween(descriptor, place.first, chunk);
            wanted.set(chunk, { fd: fileOf(place).fd, position, length: chunkLength(descriptor, chunk) });
          }
        return findDiffering(descriptor, [...wanted.keys()], await digestRanges([...wanted.values()]));
      },
      isIntact: () => pack.failures === failures && findAbsent() === undefined,
      [Symbol.asyncDispose]: () => kept.disposeAsync(),
    };
  }
}

/** Opens `source` if given, and otherwise the pack file. Returns undefined if the file is missing or has changed. */
async function openFile(
  { directory, files, sources }: OpenParts,
  pack: KnownPack,
  source: PackSource | undefined,
): Promise<FileHandle | undefined> {
  // Reopen through /proc, because the path may now refer to a different file than the one that the cache has open.
  const reopen = ({ fd }: FileHandle): Promise<FileHandle> => open(`/proc/self/fd/${fd}`, 'r');
  try {
    if (source && !isFilling(source)) return await sources.use(source, reopen);
    return await files.use(source?.path ?? packFile(directory.packs, pack.id), { create: false }, reopen);
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return undefined;
    throw ioError(error, `reading pack ${pack.id}`, { pack: pack.id });
  }
}

/** Drops the chunks stored in the source file if `source` is given, and otherwise those in the pack file. */
async function dropFile({ marks }: OpenParts, pack: KnownPack, descriptor: PackDescriptor, source?: PackSource) {
  const chunks = createChunkSet(descriptor.chunkCount);
  for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1)
    if (isInSource(pack.presence.source, chunk) === (source !== undefined)) addChunk(chunks, chunk);
  await marks.drop(pack, descriptor, chunks);
}
