import { basename, dirname, join } from 'node:path';
import { chunksOf, type ChunkSet, type PackDescriptor, type PackId } from '@quarry/content';
import { createSemaphore, syncDirectory } from '@quarry/runtime';
import { packKey } from './database-keys.ts';
import type { Database } from './database.ts';
import type { DescriptorFiles } from './descriptor-files.ts';
import { ioError } from './errors.ts';
import type { HandlePool } from './handle-pool.ts';
import { encodePackEntry } from './pack-entry.ts';
import type { KnownPack } from './known-pack.ts';
import { confirmMark, dropPresent, durableMark, markOf, rollBack } from './present-chunks.ts';
import type { PresenceMark } from './present-chunks.ts';
import { isInSource, type PackSource } from './pack-source.ts';
import { packDirectory, packFile } from './cache-directory.ts';

/**
 * Makes written chunks durable, always in this order:
 *   1. Take a snapshot (a "mark") of which chunks are present (`markOf`).
 *   2. fdatasync the data files. On a pack's first flush, also fsync its descriptor and both parent directories.
 *   3. Write all pack entries in one synced batch.
 * A crash before step 3 loses the chunks written since the previous flush. Only this module adds chunks to a pack
 * entry.
 */
export interface PackMarks {
  /** Notes that the pack has chunks that its entry does not list yet. */
  noteWritten(pack: KnownPack): void;
  /**
   * Syncs the data files and writes the pack entries. If a file cannot be synced, resolves to the error, and the chunks
   * written to that file since the last flush are lost. If only the entries cannot be written, rejects without losing
   * data.
   */
  flush(): Promise<Error | undefined>;
  /** Marks chunks absent, both in memory and in the pack entry. Returns how many of them were present. */
  drop(pack: KnownPack, descriptor: PackDescriptor, chunks: ChunkSet): Promise<number>;
  /** Like `drop`, for chunks that are corrupt or unreadable. Also reports the files that contain them. */
  dropDamaged(pack: KnownPack, descriptor: PackDescriptor, chunks: ChunkSet): Promise<number>;
  /** Rewrites the pack entry if it still lists dropped chunks. */
  settle(pack: KnownPack): Promise<void>;
  entry(pack: KnownPack, mark: PresenceMark): { readonly key: Uint8Array; readonly value: Uint8Array };
}

export interface PackMarksDeps {
  readonly packs: string;
  readonly images: string;
  readonly database: Database;
  readonly files: HandlePool;
  readonly descriptors: DescriptorFiles;
  /** Runs `work` with no flush in progress. */
  readonly exclusively: <T>(work: () => Promise<T>) => Promise<T>;
  readonly onAbsent: (pack: PackId) => void;
  readonly onDamaged?: ((path: string) => void) | undefined;
}

/** libuv's thread pool has four threads, so this leaves two for reads and writes. */
const MAX_CONCURRENT_SYNCS = 2;

export function createPackMarks(deps: PackMarksDeps): PackMarks {
  const { packs, images, database, files, descriptors } = deps;
  const syncing = createSemaphore(MAX_CONCURRENT_SYNCS);
  const unmarked = new Set<KnownPack>();

  /** Paths inside the cache directory are stored as relative paths, so that the directory can be moved. */
  const recordedSource = (source: PackSource | undefined): PackSource | undefined =>
    source && dirname(source.path) === images
      ? { ...source, path: join(basename(images), basename(source.path)) }
      : source;
  const entry: PackMarks['entry'] = ({ id, number, dedupScope, secret, chunkCount }, mark) => ({
    key: packKey(id),
    value: encodePackEntry({ number, dedupScope, secret, chunkCount, ...mark, source: recordedSource(mark.source) }),
  });
  const fileOf = ({ id, presence }: KnownPack): string => presence.source?.path ?? packFile(packs, id);
  const syncFiles = async (path: string, together: readonly KnownPack[]): Promise<void> => {
    const unsynced = together.filter((pack) => !pack.isMetadataSynced);
    for (const pack of unsynced) pack.isMetadataSynced = true; // set first, because a concurrent write may clear it
    try {
      for (const { id } of unsynced) await descriptors.sync(id);
      for (const file of new Set([path, ...together.map(({ id }) => packFile(packs, id))])) await files.sync(file);
      for (const folder of new Set(unsynced.map(({ id }) => packDirectory(packs, id)))) await syncDirectory(folder);
      if (unsynced.length > 0) await syncDirectory(packs);
    } catch (error) {
      for (const pack of unsynced) pack.isMetadataSynced = false;
      throw error;
    }
  };
  const settleNow = async (pack: KnownPack): Promise<void> => {
    if (!pack.presence.isEntryAhead || pack.isRemoved || pack.isHidden) return; // hidden packs have no entry
    const mark = durableMark(pack.presence);
    await database.write([entry(pack, mark)], { isDurable: true });
    confirmMark(pack.presence, mark);
  };
  const drop: PackMarks['drop'] = (pack, descriptor, chunks) =>
    deps.exclusively(async () => {
      if (pack.isRemoved) return 0;
      const dropped = dropPresent(pack.presence, descriptor, chunks);
      if (dropped > 0) deps.onAbsent(pack.id);
      await settleNow(pack);
      return dropped;
    });

  return {
    noteWritten: (pack) => void unmarked.add(pack),
    async flush() {
      const flushed = [...unmarked].filter((pack) => !pack.isRemoved && !pack.isHidden);
      unmarked.clear();
      // Another thread is still writing these packs, so keep them dirty: if a later sync fails, the failure must apply
      // to them too.
      for (const pack of flushed) if (pack.handles?.values().some(({ pieces }) => pieces)) unmarked.add(pack);
      const taken = new Map(flushed.map((pack) => [pack, markOf(pack.presence)]));
      const marks = new Map<KnownPack, PresenceMark>();
      let lost: Error | undefined;
      /** Syncs one file for all packs stored in it, because several packs can share an image file. */
      const flushFile = async (path: string, together: readonly KnownPack[]): Promise<void> => {
        try {
          await syncFiles(path, together);
          for (const pack of together) marks.set(pack, taken.get(pack) as PresenceMark);
        } catch (error) {
          for (const pack of together) {
            pack.failures += 1;
            lost = ioError(error, `saving pack ${pack.id}`, { pack: pack.id });
            if (rollBack(pack.presence)) deps.onAbsent(pack.id);
          }
        }
      };
      const byFile = Map.groupBy(flushed, fileOf);
      await Promise.all([...byFile].map(([path, together]) => syncing.run(() => flushFile(path, together))));
      try {
        const entries = [...marks].map(([pack, mark]) => entry(pack, mark));
        if (entries.length > 0) await database.write(entries, { isDurable: true });
      } catch (error) {
        for (const pack of marks.keys()) unmarked.add(pack);
        throw error;
      }
      for (const [pack, mark] of marks) confirmMark(pack.presence, mark);
      return lost;
    },
    drop,
    dropDamaged(pack, descriptor, chunks) {
      const { source } = pack.presence;
      const pathOf = (chunk: number): string => (isInSource(source, chunk) ? fileOf(pack) : packFile(packs, pack.id));
      for (const path of new Set(Array.from(chunksOf(chunks), pathOf))) deps.onDamaged?.(path);
      return drop(pack, descriptor, chunks);
    },
    settle: (pack) => deps.exclusively(() => settleNow(pack)),
    entry,
  };
}
