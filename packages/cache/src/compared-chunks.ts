import { fstatSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, addRun, createChunkSet, intersect, type ChunkRun, type ChunkSet } from '@quarry/content';
import { stampOf, type Comparison, type Comparisons } from '@quarry/runtime';
import type { KnownPack } from './known-pack.ts';

/**
 * The chunks in a pack's own file that this process has written or hashed. They need no hash while the file has no other
 * change: see `Comparisons`. Each `file` here is the pack's own one.
 */
export interface ComparedChunks {
  /** Call it before each write to the file, and dispose the result afterwards. */
  beginWrite(pack: KnownPack, file: FileHandle): OwnWrite;
  /** Call it before chunks are hashed, and call the result with those that were right. Never rejects. */
  beginPass(pack: KnownPack, file: FileHandle): Promise<(chunks: Iterable<number>) => void>;
  /** Returns the chunks that need no hash now. Undefined: none. */
  select(pack: KnownPack, file: FileHandle): ChunkSet | undefined;
  /** Ends the comparison of a pack in which chunks were damaged. */
  forget(pack: KnownPack): void;
  readonly noteError: Comparisons['noteError'];
}

export interface OwnWrite extends Disposable {
  /** Adds chunks that were verified, and are in the file now. */
  add(run: ChunkRun): void;
}

interface Compared {
  readonly inode: bigint;
  readonly chunks: ChunkSet;
  comparison: Comparison;
  /** Number of writes under way. The stamp is out of date meanwhile. */
  writers: number;
}

/** For a cache that prepares no disks, or whose file system may hide a change. */
export const NOTHING_COMPARED: ComparedChunks = {
  beginWrite: () => ({ add() {}, [Symbol.dispose]() {} }),
  beginPass: async () => () => {},
  select: () => undefined,
  forget() {},
  noteError() {},
};

/** A local file system answers from memory. With no wait, no other write can begin between a stamp and its use. */
const statOf = ({ fd }: FileHandle) => fstatSync(fd, { bigint: true });

/** The caller has checked `hasReliableCtime`. */
export function createComparedChunks(comparisons: Comparisons): ComparedChunks {
  const packs = new WeakMap<KnownPack, Compared>();
  const restart = (pack: KnownPack, inode: bigint, comparison: Comparison): Compared => {
    const compared = { inode, chunks: createChunkSet(pack.chunkCount), comparison, writers: 0 };
    packs.set(pack, compared);
    return compared;
  };
  return {
    beginWrite(pack, file) {
      const stats = statOf(file);
      const known = packs.get(pack);
      const isValid = known?.inode === stats.ino && (known.writers > 0 || comparisons.holds(known.comparison, stats));
      const compared = isValid ? known : restart(pack, stats.ino, comparisons.ofOwnFile(stats));
      compared.writers += 1;
      return {
        add: ({ first, count }) => addRun(compared.chunks, first, count),
        [Symbol.dispose]() {
          compared.writers -= 1;
          compared.comparison = { ...compared.comparison, stamp: stampOf(statOf(file)) };
        },
      };
    },
    async beginPass(pack, file) {
      const comparison = await comparisons.beforePass(file);
      return (chunks) => {
        const stats = statOf(file);
        const known = packs.get(pack);
        if (!comparison || !comparisons.holds(comparison, stats) || (known?.writers ?? 0) > 0) return;
        const compared = known && comparisons.holds(known.comparison, stats) ? known : undefined;
        const set = (compared ?? restart(pack, stats.ino, comparison)).chunks;
        for (const chunk of chunks) addChunk(set, chunk);
      };
    },
    select(pack, file) {
      const known = packs.get(pack);
      if (known?.writers !== 0 || !comparisons.holds(known.comparison, statOf(file))) return undefined;
      return intersect(known.chunks, pack.presence.durable);
    },
    forget: (pack) => void packs.delete(pack),
    noteError: (error) => comparisons.noteError(error),
  };
}
