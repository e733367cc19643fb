import { encodePackDescriptor, pieceMask } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { rm } from 'node:fs/promises';
import type { Logger } from '@quarry/runtime';
import { createKeyedLock } from './calls.ts';
import type { ChunkIndex } from './chunk-index.ts';
import { discardedKey, unindexedKey, lastUseKey, packKey } from './database-keys.ts';
import type { Database, DatabaseWrite } from './database.ts';
import type { DescriptorFiles } from './descriptor-files.ts';
import { isDescriptorLost } from './descriptor-files.ts';
import { ioError } from './errors.ts';
import type { FreeSpace } from './free-space.ts';
import type { HandlePool } from './handle-pool.ts';
import type { PackMarks } from './pack-marks.ts';
import type { KnownPack } from './known-pack.ts';
import type { PackTable } from './pack-table.ts';
import type { PinsAndReferences } from './pins-and-references.ts';
import { confirmMark, createPresentChunks, durableMark } from './present-chunks.ts';
import { packFile } from './cache-directory.ts';

/** Adds, looks up and removes packs. Changes to the same pack are serialized. */
export interface PackLifecycle {
  /**
   * Adds a pack unless it already exists, unhides it if necessary, and returns it. Registers the caller as a user of
   * the pack until it calls `leave`.
   */
  enter(descriptor: PackDescriptor): Promise<KnownPack>;
  leave(pack: KnownPack): void;
  /** Registers the caller as a user of an existing pack while `work` runs, which prevents the pack's removal. */
  using<T>(pack: KnownPack, work: () => Promise<T>): Promise<T>;
  /** Loads a pack's descriptor. If the descriptor is missing or corrupt, removes the pack and returns undefined. */
  descriptorOf(pack: KnownPack): PackDescriptor | undefined | Promise<PackDescriptor | undefined>;
  /** Whether files with this pack ID belong to a pack that exists or may be about to be added. */
  isInUse(id: PackId): boolean;
  /** Runs `work` while the pack is blocked from being added. Skips `work` if the pack exists. */
  whileUnknown(id: PackId, work: () => Promise<void>): Promise<void>;
  /** Removes a pack unless it is in use or protected. Returns whether it was removed. */
  remove(pack: KnownPack): Promise<boolean>;
  /** Removes a pack unless it is pinned. A pack that is in use or referenced is hidden until it is released. */
  discard(pack: KnownPack): Promise<DiscardOutcome>;
  /** Removes a hidden pack if it is no longer in use. */
  removeHidden(id: PackId): Promise<void>;
}

export interface PackLifecycleDeps extends PackRemovalDeps {
  readonly freeSpace: FreeSpace;
  readonly marks: PackMarks;
  readonly onWritten: (bytes: number) => void;
  readonly onPresent: (pack: PackId, piece: number, mask: number) => void;
  readonly onUnused: (pack: PackId) => void;
}

const NOTHING = new Uint8Array(0);

export function createPackLifecycle(deps: PackLifecycleDeps): PackLifecycle {
  const { database, descriptors, known, marks, logger } = deps;
  const locks = createKeyedLock<PackId>();
  const removal = createPackRemoval(deps);

  const add = async (descriptor: PackDescriptor): Promise<KnownPack> => {
    const pack = known.reserve(descriptor.id, descriptor, createPresentChunks(descriptor.chunkCount));
    try {
      await descriptors.write(descriptor);
      const entry = marks.entry(pack, durableMark(pack.presence));
      const unindexed = { key: unindexedKey(pack.id), value: NOTHING };
      await database.write([entry, unindexed], { isDurable: removal.undeleted.has(pack.id) });
      removal.undeleted.delete(pack.id);
    } catch (error) {
      known.remove(pack); // lookups now ignore the pack's index entries
      await descriptors.remove(pack.id).catch(() => {}); // report the original error instead
      throw ioError(error, `adding pack ${pack.id}`, { pack: pack.id });
    }
    known.publish(pack);
    known.touch(pack);
    await deps.index.add(pack, descriptor);
    return pack;
  };
  /** Makes a hidden pack visible again. Its chunks are still intact, because it has been in use the entire time. */
  const unhide = (pack: KnownPack, descriptor: PackDescriptor): Promise<void> =>
    deps.exclusively(async () => {
      const { presence } = pack;
      const mark = durableMark(presence);
      const writes = [marks.entry(pack, mark), { key: discardedKey(pack.id), value: undefined }];
      await database.write(writes, { isDurable: true });
      confirmMark(presence, mark);
      removal.undeleted.delete(pack.id);
      known.publish(pack);
      known.touch(pack);
      marks.noteWritten(pack);
      deps.onWritten(presence.presentBytes - presence.durableBytes);
      for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
        const mask = pieceMask(presence.present, piece, descriptor.chunksPerPiece);
        if (mask !== 0) deps.onPresent(pack.id, piece, mask);
      }
    });
  const load = async (pack: KnownPack): Promise<PackDescriptor | undefined> => {
    try {
      return await descriptors.load(pack.id);
    } catch (error) {
      if (pack.isRemoved) return undefined;
      if (!isDescriptorLost(error)) {
        throw ioError(error, `reading the descriptor of pack ${pack.id}`, { pack: pack.id });
      }
      logger.error('deleted a pack whose descriptor is missing or corrupt', { pack: pack.id, error: errorCode(error) });
      await locks.run(pack.id, () => removal.remove(pack, { isForced: true }));
      return undefined;
    }
  };
  const leave = (pack: KnownPack): void => {
    pack.users -= 1;
    if (pack.isHidden && !removal.isUsed(pack)) deps.onUnused(pack.id);
  };

  return {
    async enter(descriptor) {
      // Reserve three times the descriptor's size: for the descriptor itself, its index entries and LevelDB compaction.
      // Do this before taking the pack's lock, because an eviction may need that lock.
      if (!known.findAny(descriptor.id))
        await deps.freeSpace.reserveForEntry(3 * encodePackDescriptor(descriptor).length);
      return await locks.run(descriptor.id, async () => {
        const pack = known.findAny(descriptor.id) ?? (await add(descriptor));
        if (pack.isHidden) await unhide(pack, descriptor);
        pack.users += 1;
        return pack;
      });
    },
    leave,
    async using(pack, work) {
      pack.users += 1;
      try {
        return await work();
      } finally {
        leave(pack);
      }
    },
    isInUse: (id) => known.findAny(id) !== undefined || locks.isBusy(id),
    whileUnknown: (id, work) =>
      locks.run(id, async () => {
        if (known.findAny(id) === undefined) await work();
      }),
    descriptorOf: (pack) => descriptors.peek(pack.id) ?? load(pack),
    remove: (pack) => locks.run(pack.id, () => removal.remove(pack, { isForced: false })),
    discard: (pack) => locks.run(pack.id, () => removal.discard(pack)),
    removeHidden: (id) =>
      locks.run(id, async () => {
        const pack = known.findAny(id);
        if (pack) await removal.removeHidden(pack);
      }),
  };
}

/** The result of discarding a pack. `gone` means that the pack no longer existed. */
export type DiscardOutcome = 'gone' | 'pinned' | 'referenced' | 'removed';

/** Removes packs along with their entries and files. The caller must prevent concurrent changes to the pack. */
export interface PackRemoval {
  /**
   * Removed packs whose entries could not be deleted. If such a pack is added again, its stale entry must be deleted
   * before the first write.
   */
  readonly undeleted: Set<PackId>;
  /** Whether the pack is in use or referenced. */
  isUsed(pack: KnownPack): boolean;
  /** Removes a pack. Unless `isForced` is set, returns false and retains a pack that is in use or protected. */
  remove(pack: KnownPack, options: { readonly isForced: boolean }): Promise<boolean>;
  /** Removes a pack unless it is pinned. A pack that is in use or referenced is hidden until it is released. */
  discard(pack: KnownPack): Promise<DiscardOutcome>;
  /** Removes a pack if it is hidden and no longer in use. */
  removeHidden(pack: KnownPack): Promise<void>;
}

export interface PackRemovalDeps {
  readonly packs: string;
  readonly database: Database;
  readonly files: HandlePool;
  readonly descriptors: DescriptorFiles;
  readonly known: PackTable;
  readonly index: ChunkIndex;
  readonly protections: Pick<PinsAndReferences, 'isPinned' | 'isReferenced' | 'isProtected'>;
  /** Runs `work` with no flush in progress. */
  readonly exclusively: <T>(work: () => Promise<T>) => Promise<T>;
  readonly onAbsent: (pack: PackId) => void;
  readonly logger: Logger;
}

export function createPackRemoval(deps: PackRemovalDeps): PackRemoval {
  const { packs, database, files, descriptors, known, protections, logger } = deps;
  const undeleted = new Set<PackId>();

  /**
   * Deletes a pack's entry. If that fails, for example on a full disk, the pack's files are deleted anyway and the
   * next startup detects that they are missing.
   */
  const deleteEntry = async (id: PackId, others: readonly DatabaseWrite[] = []): Promise<void> => {
    const deletes = [packKey(id), lastUseKey(id)].map((key) => ({ key, value: undefined }));
    await database.write([...deletes, ...others], { isDurable: true }).catch((error: unknown) => {
      undeleted.add(id);
      logger.warn('could not delete the index entry of a removed pack', { pack: id, error: errorCode(error) });
    });
  };
  /** Deletes a pack's files and chunk index entries. Returns false if some remain, which is harmless. */
  const removeFiles = async (pack: KnownPack): Promise<boolean> => {
    try {
      files.forget(packFile(packs, pack.id));
      await rm(packFile(packs, pack.id), { force: true });
      // If the descriptor cannot be loaded, the pack's chunk index entries are left behind and lookups ignore them.
      const descriptor = await descriptors.load(pack.id).catch(() => undefined);
      await descriptors.remove(pack.id);
      if (descriptor) await deps.index.remove(pack, descriptor);
      return true;
    } catch (error) {
      logger.warn('could not delete all files of a pack', { pack: pack.id, error: errorCode(error) });
      return false;
    }
  };
  /** Deletes a discarded pack's files, and then its tombstone so that the next startup does not repeat the removal. */
  const removeDiscarded = async (pack: KnownPack): Promise<void> => {
    if (!(await removeFiles(pack))) return;
    // If the tombstone remains, the removal is repeated, which is harmless.
    await database.write([{ key: discardedKey(pack.id), value: undefined }], { isDurable: false }).catch(() => {});
  };
  const isUsed = (pack: KnownPack): boolean => pack.users > 0 || protections.isReferenced(pack.id);
  /** Durably deletes the entry before the files, so that a crash in between leaves only orphaned files. */
  const remove: PackRemoval['remove'] = async (pack, { isForced }) => {
    const wasRemoved = await deps.exclusively(async () => {
      if (pack.isRemoved || (!isForced && (pack.isHidden || pack.users > 0 || protections.isProtected(pack.id))))
        return false;
      known.remove(pack);
      deps.onAbsent(pack.id);
      await deleteEntry(pack.id);
      return true;
    });
    if (wasRemoved) await removeFiles(pack);
    return wasRemoved;
  };
  /**
   * Replaces the pack's entry with a tombstone that tells the next startup to delete its files, so that a discarded
   * pack cannot reappear after a crash.
   */
  const discard: PackRemoval['discard'] = async (pack) => {
    const outcome = await deps.exclusively(async (): Promise<DiscardOutcome> => {
      if (pack.isRemoved || pack.isHidden) return 'gone';
      if (protections.isPinned(pack.id)) return 'pinned';
      const isProtected = isUsed(pack);
      if (isProtected) known.hide(pack);
      else known.remove(pack);
      deps.onAbsent(pack.id);
      await deleteEntry(pack.id, [{ key: discardedKey(pack.id), value: new Uint8Array(0) }]);
      return isProtected ? 'referenced' : 'removed';
    });
    if (outcome === 'removed') await removeDiscarded(pack);
    return outcome;
  };
  return {
    undeleted,
    isUsed,
    remove,
    discard,
    async removeHidden(pack) {
      if (!pack.isHidden || isUsed(pack)) return;
      known.remove(pack);
      await removeDiscarded(pack);
    },
  };
}
