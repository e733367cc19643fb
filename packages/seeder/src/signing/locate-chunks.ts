/** Makes chunks accessible to another thread, either as ranges of cache files or in shared memory. */
import { addRun, chunkLength, chunkOffset, createChunkSet, pieceChunks } from '@quarry/content';
import type { ChunkFile, PackDescriptor, PackId, PackCache, PackWant, PieceRun } from '@quarry/content';
import { hasRun, cacheFailure } from '@quarry/image';
import type { DataPart, StepPart } from '@quarry/image';
import type { Abortable, BufferPool } from '@quarry/runtime';
import type { FetchFromHosts } from './host-reads.ts';

interface LocatedChunk extends Pick<DataPart, 'source'> {
  /** Whether the chunk just arrived from a host and was verified against its digest on receipt. */
  readonly isVerified: boolean;
}

export interface ChunkLocator {
  /** Whether `locate` would load this part into memory. */
  readonly needsMemory: (part: StepPart) => boolean;
  /**
   * Files stay open and memory is not reused until `returned` resolves, even after an error.
   * @throws ImageError IMAGE_CACHE_FAILED; the errors of `FetchFromHosts`; the signal's reason
   */
  locate(parts: readonly StepPart[], returned: Promise<void>): Promise<LocatedChunks>;
}

interface LocatorDeps {
  readonly cache: Pick<PackCache, 'readable' | 'readChunks'>;
  /** If undefined, all cached chunks are read into memory. */
  readonly chunkFiles: PackCache['chunkFiles'];
  /** Shared-memory buffers, each large enough for any part. */
  readonly pool: BufferPool;
  readonly fetchAbsent: FetchFromHosts;
}

export class LocatedChunks {
  readonly #packs = new Map<PackId, Map<number, LocatedChunk>>();

  add(pack: PackId, chunk: number, located: LocatedChunk): void {
    const chunks = this.#packs.get(pack) ?? new Map<number, LocatedChunk>();
    this.#packs.set(pack, chunks.set(chunk, located));
  }

  find(pack: PackId, chunk: number): LocatedChunk {
    const located = this.#packs.get(pack)?.get(chunk);
    if (!located) throw new TypeError(`chunk ${chunk} of pack ${pack} was not located`);
    return located;
  }
}

interface Use extends Abortable {
  readonly located: LocatedChunks;
  readonly returned: Promise<void>;
}

export function createChunkLocator(deps: LocatorDeps, { signal }: Abortable): ChunkLocator {
  const { cache, chunkFiles } = deps;
  const accessMethodOf = ({ descriptor: { id }, firstChunk, count }: StepPart): 'hosts' | 'read' | 'file' => {
    if (!hasRun(cache.readable(id), firstChunk, count)) return 'hosts';
    return chunkFiles ? 'file' : 'read';
  };
  return {
    needsMemory: (part) => accessMethodOf(part) !== 'file',
    async locate(parts, returned) {
      const use = { located: new LocatedChunks(), returned, signal };
      const { hosts = [], read = [], file = [] } = Object.groupBy(parts, accessMethodOf);
      // Fetching from hosts can be slow, and the cache cannot close while its files are in use, so open the files last.
      await takeFromHosts(deps, hosts, use);
      await readIntoMemory(deps, read, use);
      for (const [descriptor, ofPack] of Map.groupBy(file, (part) => part.descriptor))
        if (!(await locateInFile(deps, descriptor, ofPack, use))) await readIntoMemory(deps, ofPack, use);
      return use.located;
    },
  };
}

/** Returns the indexes of a part's chunks within their pack. */
export function chunksOfPart({ firstChunk, count }: StepPart): number[] {
  return Array.from({ length: count }, (_, i) => firstChunk + i);
}

async function takeFromHosts({ fetchAbsent }: LocatorDeps, parts: readonly StepPart[], use: Use): Promise<void> {
  if (parts.length === 0) return;
  const wants = new Map<PackId, PackWant>();
  for (const { descriptor, firstChunk, count } of parts) {
    const pack = descriptor.id;
    const want = wants.get(pack) ?? { pack, descriptor, chunks: createChunkSet(descriptor.chunkCount) };
    addRun(want.chunks, firstChunk, count);
    wants.set(pack, want);
  }
  const onChunk = (pack: PackId, chunk: number, source: Uint8Array): void =>
    use.located.add(pack, chunk, { source, isVerified: true });
  await fetchAbsent([...wants.values()], { onChunk, returned: use.returned });
}

async function readIntoMemory(deps: LocatorDeps, parts: readonly StepPart[], use: Use): Promise<void> {
  const { cache, pool } = deps;
  const { located, returned, signal } = use;
  let free: Uint8Array = new Uint8Array(0);
  const allocate = (length: number): Uint8Array => {
    if (free.length < length) {
      const block = pool.take();
      void returned.then(() => pool.give(block));
      free = block;
    }
    const bytes = free.subarray(0, length);
    free = free.subarray(length);
    return bytes;
  };
  const readPart = async (part: StepPart): Promise<void> => {
    const { descriptor, firstChunk, count, length } = part;
    const pack = descriptor.id;
    const into = allocate(length);
    await cache.readChunks(pack, firstChunk, count, { into, signal });
    const offsetOf = (chunk: number): number => chunkOffset(descriptor, chunk) - chunkOffset(descriptor, firstChunk);
    for (const chunk of chunksOfPart(part))
      located.add(pack, chunk, { source: into.subarray(offsetOf(chunk), offsetOf(chunk + 1)), isVerified: false });
  };
  // Wait for all reads before throwing, so that none of them writes into a buffer that has been reused.
  for (const result of await Promise.allSettled(parts.map(readPart)))
    if (result.status === 'rejected') throw cacheFailure('an image was being read', result.reason, signal);
}

/** Resolves to false if no cache file contains all of these chunks. */
function locateInFile(
  { chunkFiles }: LocatorDeps,
  descriptor: PackDescriptor,
  parts: readonly StepPart[],
  { located, returned }: Use,
): Promise<boolean> {
  const chunks = parts.flatMap(chunksOfPart);
  const run = piecesAround(descriptor, Math.min(...chunks), Math.max(...chunks));
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const use = async ({ fds, positions, isWritten }: ChunkFile): Promise<void> => {
    if (chunks.some((chunk) => !isWritten[chunk - run.first])) return;
    for (const chunk of chunks) {
      const fd = fds[chunk - run.first] ?? -1;
      const position = positions[chunk - run.first] ?? 0;
      const source = { fd, position, length: chunkLength(descriptor, chunk) };
      located.add(descriptor.id, chunk, { source, isVerified: false });
    }
    resolve(true);
    await returned;
  };
  // On error the caller falls back to reading the chunks into memory, which reports the actual problem.
  const giveUp = (): void => resolve(false);
  Promise.resolve(chunkFiles?.read(descriptor.id, run, use)).then(giveUp, giveUp);
  return promise;
}

function piecesAround(descriptor: PackDescriptor, firstChunk: number, lastChunk: number): PieceRun {
  const pieceOf = (chunk: number): PieceRun => pieceChunks(descriptor, Math.floor(chunk / descriptor.chunksPerPiece));
  const { first } = pieceOf(firstChunk);
  const last = pieceOf(lastChunk);
  return { first, count: last.first + last.count - first };
}
