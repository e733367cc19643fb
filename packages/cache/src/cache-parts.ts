import type { PackId } from '@quarry/content';
import type { DirectoryOperations } from '@quarry/runtime';
import type { ChunkIndex } from './chunk-index.ts';
import type { DescriptorFiles } from './descriptor-files.ts';
import type { FreeSpace } from './free-space.ts';
import type { HandlePool } from './handle-pool.ts';
import type { ImageDirectories } from './image-directories.ts';
import type { PackLifecycle } from './pack-lifecycle.ts';
import type { PackMarks } from './pack-marks.ts';
import type { PackReader } from './pack-reader.ts';
import type { PackTable } from './pack-table.ts';
import type { Recency } from './recency.ts';
import type { PieceWriter } from './piece-writer.ts';
import type { PinsAndReferences } from './pins-and-references.ts';
import type { SourceFiles } from './source-files.ts';
import type { CacheDirectory } from './cache-directory.ts';
import type { SyncBatcher } from './sync-batcher.ts';

/**
 * The components shared by all operations of the pack cache (see ../README.md). Low-level components declare their own
 * dependencies instead of using this type.
 */
export interface PackCacheParts {
  readonly directory: CacheDirectory;
  readonly directories: ImageDirectories;
  readonly directoryOperations: DirectoryOperations;
  /** See `CacheOptions`. */
  readonly keepsDescriptors: boolean;
  readonly known: PackTable;
  readonly protections: PinsAndReferences;
  readonly files: HandlePool;
  readonly sources: SourceFiles;
  readonly descriptors: DescriptorFiles;
  readonly freeSpace: FreeSpace;
  readonly index: ChunkIndex;
  readonly lifecycle: PackLifecycle;
  readonly marks: PackMarks;
  readonly reader: PackReader;
  readonly writer: PieceWriter;
  readonly batcher: SyncBatcher;
  readonly recency: Recency;
  readonly sweeper: ImageSweeper;
  readonly onPresent: Listeners<[PackId, number, number]>;
  readonly onAbsent: Listeners<[PackId]>;
  /** Emitted when a hidden pack (one that was discarded while in use) may have lost its last user. */
  readonly onUnused: Listeners<[PackId]>;
  /** Packs that had files on disk but no entry in the index when the cache was opened. */
  readonly unknown: readonly PackId[];
}

/**
 * Deletes image files that the cache no longer needs, and detects changes that Nova or an operator made to the rest.
 */
export interface ImageSweeper {
  /** With `mayEvict: false`, every pack whose files are intact is retained. The default is true. */
  sweep(options?: { readonly mayEvict?: boolean }): Promise<void>;
  /**
   * Returns and clears the list of image files that sweeps retained only because some of their packs are still needed.
   * Each path maps to those packs.
   */
  takeUnwanted(): ReadonlyMap<string, ReadonlySet<PackId>>;
  /** Runs `work` with an exclusive lock on a path prefix. Sweeps do not delete files under a locked prefix. */
  lock<T>(prefix: string, work: () => Promise<T>): Promise<T>;
  /** Deletes the cache's own link to an image file, unless a pack stores chunks in the file. Never rejects. */
  removeIfEmpty(path: string): Promise<void>;
}

/** Event listeners, called in registration order. */
interface Listeners<Event extends readonly unknown[]> {
  add(listener: (...event: Event) => void): () => void;
  emit(...event: Event): void;
}

export function createListeners<Event extends readonly unknown[]>(): Listeners<Event> {
  const listeners = new Set<{ readonly emit: (...event: Event) => void }>();
  return {
    add(emit) {
      const listener = { emit }; // wrapped so that a function can be registered twice
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    emit(...event) {
      for (const listener of listeners) listener.emit(...event);
    },
  };
}
