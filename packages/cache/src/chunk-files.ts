import { chunkOffset, hasChunk, maskedBytes } from '@quarry/content';
import type { ChunkFile, ChunkFiles, ChunkSet, PackDescriptor, PieceRun } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Calls } from './calls.ts';
import { ioError, CacheError } from './errors.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { asWriter } from './known-pack.ts';
import { unknownPackError } from './pack-table.ts';
import type { KnownPack, ThreadHandle } from './known-pack.ts';
import { openChunks } from './open-chunks.ts';
import { addPresent } from './present-chunks.ts';
import { chunksOfRun, isFilling, placesOf } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import { createReports, onAnnouncement, writtenOf } from './write-reports.ts';
import { packFile } from './cache-directory.ts';
import { withWritableFiles, type WritableFiles } from './writable-files.ts';

type Parts = Pick<
  PackCacheParts,
  'known' | 'lifecycle' | 'files' | 'sources' | 'directory' | 'marks' | 'batcher' | 'freeSpace' | 'writer' | 'onPresent'
>;

/** Placeholder file descriptor for chunks that the transfer thread neither reads nor writes. */
const NO_FILE = -1;

/** A range of consecutive pieces in one pack. */
interface Target extends PieceRun {
  readonly pack: KnownPack;
  readonly descriptor: PackDescriptor;
}

export function createChunkFiles(parts: Parts, calls: Calls): ChunkFiles {
  const { known, lifecycle } = parts;
  const using = <T>(pack: KnownPack, { first, count }: PieceRun, work: (target: Target) => Promise<T>): Promise<T> =>
    lifecycle.using(pack, async () => {
      const descriptor = await lifecycle.descriptorOf(pack);
      if (!descriptor) throw unknownPackError(pack.id);
      const { chunkCount, chunksPerPiece } = descriptor;
      const end = first + count;
      const isAligned = first % chunksPerPiece === 0 && (end % chunksPerPiece === 0 || end === chunkCount);
      if (!isAligned || first < 0 || count < 1 || end > chunkCount)
        throw new TypeError(`chunks ${first} to ${end - 1} are not a range of complete pieces in pack ${pack.id}`);
      known.touch(pack);
      return await work({ pack, descriptor, first, count });
    });
  return {
    read: (id, run, read) =>
      calls.run(undefined, () => using(known.get(id), run, (target) => readChunks(parts, target, read))),
    open: (id, runs, { signal } = {}) =>
      calls.run(signal, () => {
        const pack = known.getAny(id);
        return lifecycle.using(pack, async () => {
          const descriptor = await lifecycle.descriptorOf(pack);
          if (!descriptor) throw unknownPackError(pack.id);
          known.touch(pack);
          return await openChunks(parts, pack, descriptor, runs);
        });
      }),
    fill: (id, wanted, write, { signal } = {}) =>
      calls.run(signal, () =>
        using(known.get(id), wanted, async (target) => {
          await parts.batcher.awaitSpace(signal);
          await fill(parts, target, wanted.chunks, write);
        }),
      ),
  };
}

/**
 * Registers that another thread holds the pack's file descriptors while `work` runs. When the cache needs the files
 * back, it aborts the signal passed to `work`.
 */
async function withHandle<T>(
  pack: KnownPack,
  pieces: ThreadHandle['pieces'],
  work: (recall: Abortable, end: () => void) => Promise<T>,
): Promise<T> {
  const recalled = new AbortController();
  const ended = Promise.withResolvers<void>();
  const recall = (): Promise<void> => {
    recalled.abort();
    return ended.promise;
  };
  const handle = { pieces, recall };
  (pack.handles ??= new Set()).add(handle);
  try {
    return await work({ signal: recalled.signal }, () => recalled.abort());
  } finally {
    pack.handles?.delete(handle);
    if (pack.handles?.size === 0) pack.handles = undefined;
    ended.resolve();
  }
}

function readChunks(parts: Parts, target: Target, read: Parameters<ChunkFiles['read']>[2]): Promise<boolean> {
  const { pack, descriptor, first, count } = target;
  const { source, present } = pack.presence;
  const places = placesOf(source, descriptor, target);
  const hasOwnChunks = places.some((place) => !place.source && chunksOfRun(place).some((at) => hasChunk(present, at)));
  const file: Omit<ChunkFile, 'fds' | 'positions'> = {
    isWritten: new Uint8Array(count).map((_, i) => Number(hasChunk(present, first + i))),
  };
  return withHandle(pack, undefined, async (recall) => {
    const readBoth = async (sourceFd: number, ownFd: number): Promise<true> => {
      const uncachedFd = isFilling(source) ? sourceFd : undefined;
      await read(
        { ...file, uncachedFd, ...layoutOf(target, places, (place) => (place.source ? sourceFd : ownFd)) },
        recall,
      );
      return true;
    };
    const withOwnFile = (sourceFd: number): Promise<true> => {
      if (source && !hasOwnChunks) return readBoth(sourceFd, NO_FILE);
      const path = packFile(parts.directory.packs, pack.id);
      return parts.files.use(path, { create: false }, ({ fd }) => readBoth(sourceFd, fd));
    };
    try {
      if (!source) return await withOwnFile(NO_FILE);
      if (isFilling(source)) return await parts.files.use(source.path, { create: false }, ({ fd }) => withOwnFile(fd));
      return (await parts.sources.use(source, ({ fd }) => withOwnFile(fd))) ?? false;
    } catch (error) {
      if (errorCode(error) === 'ENOENT') return false;
      throw ioError(error, `reading pack ${pack.id}`, { pack: pack.id });
    }
  });
}

async function fill(
  parts: Parts,
  target: Target,
  chunks: ChunkSet,
  write: Parameters<ChunkFiles['fill']>[2],
): Promise<void> {
  const { marks, writer } = parts;
  const { pack, descriptor, first, count } = target;
  const firstPiece = first / descriptor.chunksPerPiece;
  const pieceCount = pieceCountOf(target);
  const isMissing = (i: number): boolean => hasChunk(chunks, first + i) && !hasChunk(pack.presence.present, first + i);
  let bytes = 0;
  for (let i = 0; i < count; i += 1)
    if (isMissing(i)) bytes += chunkOffset(descriptor, first + i + 1) - chunkOffset(descriptor, first + i);
  if (bytes === 0) return;
  await parts.freeSpace.reserve(bytes, [pack.id]);

  const overlaps = ({ pieces }: ThreadHandle): boolean =>
    pieces !== undefined &&
    pieces.firstPiece < firstPiece + pieceCount &&
    firstPiece < pieces.firstPiece + pieces.pieceCount;
  for (let other; (other = pack.handles?.values().find(overlaps));) await other.recall();

  const reports = createReports(count);
  const writeToTarget = async (recall: Abortable): Promise<void> => {
    const isWanted = new Uint8Array(count).map((_, i) => Number(isMissing(i)));
    if (!isWanted.includes(1)) return;
    const { source } = pack.presence;
    const { failures } = pack;
    const places = placesOf(source, descriptor, target).filter((place) =>
      chunksOfRun(place).some((chunk) => isWanted[chunk - first]),
    );
    const isIntact = (): boolean => !pack.isRemoved && pack.failures === failures;
    /**
     * Bitmask per piece of the chunks already marked present. Each chunk is collected only once, because the cache may
     * drop it again while the write is in progress.
     */
    const collected = new Uint16Array(pieceCount);
    const collect = (open: WritableFiles, piece: number): void => {
      const at = piece - firstPiece;
      const written = writtenOf(descriptor, reports, piece, at);
      const mask = written & ~(collected[at] ?? 0);
      if (mask === 0 || !isIntact()) return;
      collected[at] = written;
      open.markWritten();
      addWritten(parts, target, piece, mask);
    };
    try {
      await withWritableFiles({ ...parts, packs: parts.directory.packs }, pack, places, async (open) => {
        const collectAll = (): void => {
          for (let i = 0; i < pieceCount; i += 1) collect(open, firstPiece + i);
        };
        const layout = layoutOf(target, places, (place) => open.handleOf(place).fd);
        const inImage = places.find((place) => place.source);
        const uncachedFd = inImage && open.handleOf(inImage).fd;
        marks.noteWritten(pack);
        const stopListening = onAnnouncement(reports, collectAll);
        try {
          await write({ ...layout, isWanted, uncachedFd, ...reports }, recall);
        } finally {
          stopListening();
          collectAll();
        }
      });
    } catch (error) {
      throw ioError(error, `writing pack ${pack.id}`, { pack: pack.id });
    }
    if (pack.isRemoved) throw unknownPackError(pack.id);
    if (!isIntact()) {
      const options = { details: { pack: pack.id }, canRetry: true };
      throw new CacheError('CACHE_IO', `syncing pack ${pack.id} failed during a write`, options);
    }
  };
  await withHandle(pack, { firstPiece, pieceCount }, async (recall, end) => {
    await writer.idle(pack, firstPiece, pieceCount);
    for (let waiting; (waiting = writer.unwritable(pack));) await waiting;
    await asWriter(pack, writeToTarget(recall), end);
  });
}

/** Marks the chunks of a piece as present after the transfer thread has reported writing them. */
function addWritten(parts: Parts, { pack, descriptor }: Target, piece: number, mask: number): void {
  const { presence } = pack;
  const added = addPresent(presence, descriptor, piece, mask);
  parts.marks.noteWritten(pack);
  parts.batcher.noteWritten(maskedBytes(descriptor, piece, added), isFilling(presence.source));
  if (added !== 0 && !pack.isHidden) parts.onPresent.emit(pack.id, piece, added);
}

function pieceCountOf({ descriptor, count }: Target): number {
  return Math.ceil(count / descriptor.chunksPerPiece);
}

/** Returns the file descriptor and file offset of each chunk of the target that `places` covers. */
function layoutOf(
  { descriptor, first, count }: Target,
  places: readonly Place[],
  fdOf: (place: Place) => number,
): Pick<ChunkFile, 'fds' | 'positions'> {
  const fds = new Int32Array(count).fill(NO_FILE);
  const positions = new Float64Array(count);
  for (const place of places) {
    const shift = place.position - chunkOffset(descriptor, place.first);
    for (const chunk of chunksOfRun(place)) {
      fds[chunk - first] = fdOf(place);
      positions[chunk - first] = shift + chunkOffset(descriptor, chunk);
    }
  }
  return { fds, positions };
}
