import { fstatSync } from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { addChunk, addRun, createChunkSet, intersect, type ChunkRun, type ChunkSet } from '@quarry/content';
import { stampOf, type Verification, type VerificationCache } from '@quarry/runtime';
import type { KnownPack } from './known-pack.ts';

/**
 * Tracks which chunks in a pack file this process has written or verified. These chunks need not be hashed again as
 * long as nothing else modifies the file (see `VerificationCache`). Every `file` argument is the pack file, never an image
 * file.
 */
export interface ComparedChunks {
  /** Must be called before each write to the pack file. Dispose of the result when the write has finished. */
  beginWrite(pack: KnownPack, file: FileHandle): OwnWrite;
  /**
   * Must be called before hashing chunks. Pass the chunks that matched their digests to the returned function. Never
   * rejects.
   */
  beginVerification(pack: KnownPack, file: FileHandle): Promise<(chunks: Iterable<number>) => void>;
  /** Returns the chunks that currently need no verification, or undefined if there are none. */
  select(pack: KnownPack, file: FileHandle): ChunkSet | undefined;
  /** Returns the oldest unexpired verification of these packs. */
  oldest(packs: readonly KnownPack[]): Verification | undefined;
  /** Makes the pack's results expire no later than `verification`. Call this during a write. */
  backdate(pack: KnownPack, verification: Verification): void;
  /** Invalidates the verification results of a pack, after corrupt chunks were found in it. */
  forget(pack: KnownPack): void;
  readonly noteError: VerificationCache['noteError'];
}

export interface OwnWrite extends Disposable {
  /** Records verified chunks that have been written to the file. */
  add(run: ChunkRun): void;
}

interface Compared {
  readonly inode: bigint;
  readonly chunks: ChunkSet;
  verification: Verification;
  /** Number of writes in progress. While this is nonzero, the file metadata recorded in `verification` is stale. */
  writers: number;
}

/**
 * Treats every chunk as unverified. Used if the cache does not prepare disks, or if its file system may not reveal that
 * a file has changed.
 */
export const NOTHING_COMPARED: ComparedChunks = {
  beginWrite: () => ({ add() {}, [Symbol.dispose]() {} }),
  beginVerification: async () => () => {},
  select: () => undefined,
  oldest: () => undefined,
  backdate() {},
  forget() {},
  noteError() {},
};

/**
 * Synchronous so that no other write can start between reading the file's metadata and using it. This is cheap, because
 * a local file system serves fstat from memory.
 */
const statOf = ({ fd }: FileHandle) => fstatSync(fd, { bigint: true });

/** The caller must have checked that the file system passes `hasReliableCtime`. */
export function createComparedChunks(verifications: VerificationCache): ComparedChunks {
  const packs = new WeakMap<KnownPack, Compared>();
  const restart = (pack: KnownPack, inode: bigint, verification: Verification): Compared => {
    const compared = { inode, chunks: createChunkSet(pack.chunkCount), verification, writers: 0 };
    packs.set(pack, compared);
    return compared;
  };
  return {
    beginWrite(pack, file) {
      const stats = statOf(file);
      const known = packs.get(pack);
      const isValid =
        known?.inode === stats.ino && (known.writers > 0 || verifications.holds(known.verification, stats));
      const compared = isValid ? known : restart(pack, stats.ino, verifications.ofOwnFile(stats));
      compared.writers += 1;
      return {
        add: ({ first, count }) => addRun(compared.chunks, first, count),
        [Symbol.dispose]() {
          compared.writers -= 1;
          compared.verification = { ...compared.verification, stamp: stampOf(statOf(file)) };
        },
      };
    },
    async beginVerification(pack, file) {
      const verification = await verifications.beforeScan(file);
      return (chunks) => {
        const stats = statOf(file);
        const known = packs.get(pack);
        if (!verification || !verifications.holds(verification, stats) || (known?.writers ?? 0) > 0) return;
        const compared = known && verifications.holds(known.verification, stats) ? known : undefined;
        const set = (compared ?? restart(pack, stats.ino, verification)).chunks;
        for (const chunk of chunks) addChunk(set, chunk);
      };
    },
    select(pack, file) {
      const known = packs.get(pack);
      if (known?.writers !== 0 || !verifications.holds(known.verification, statOf(file))) return undefined;
      return intersect(known.chunks, pack.presence.durable);
    },
    oldest: (wanted) =>
      wanted
        .flatMap((pack) => packs.get(pack)?.verification ?? [])
        .filter((verification) => verifications.usedFraction(verification) < 1)
        .sort((a, b) => a.beganMs - b.beganMs)[0],
    backdate(pack, verification) {
      const known = packs.get(pack);
      if (known && verification.beganMs < known.verification.beganMs)
        known.verification = { ...verification, stamp: known.verification.stamp };
    },
    forget: (pack) => void packs.delete(pack),
    noteError: (error) => verifications.noteError(error),
  };
}
