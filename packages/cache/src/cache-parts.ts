import type { PackId } from '@quarry/content';
import type { FileNames } from '@quarry/runtime';
import type { ChunkIndex } from './chunk-index.ts';
import type { ComparedChunks } from './compared-chunks.ts';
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
 * The parts that the calls of the pack cache share. `index.ts` describes each of them. The files above do not know this
 * type: each names its own dependencies.
 */
export interface PackCacheParts {
  readonly directory: CacheDirectory;
  readonly directories: ImageDirectories;
  readonly fileNames: FileNames;
  /** See `CacheOptions`. */
  readonly keepsDescriptors: boolean;
  readonly known: PackTable;
  readonly protections: PinsAndReferences;
  readonly files: HandlePool;
  readonly compared: ComparedChunks;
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
  /** Called when a hidden pack may not be used any more. */
  readonly onUnused: Listeners<[PackId]>;
  /** Packs that had files but no record when the cache was opened. */
  readonly unknown: readonly PackId[];
}

/** Removes image files that the cache does not need, and notices if Nova or an operator has changed the others. */
export interface ImageSweeper {
  /** `mayEvict: false` keeps all packs whose files are intact. Default: true. */
  sweep(options?: { readonly mayEvict?: boolean }): Promise<void>;
  /** Returns the files that sweeps have kept only for some needed packs, each with these packs, and forgets them. */
  takeUnwanted(): ReadonlyMap<string, ReadonlySet<PackId>>;
  /** Runs `work` while no other call of `lock` has this prefix, and no sweep removes a path that begins with it. */
  lock<T>(prefix: string, work: () => Promise<T>): Promise<T>;
  /** Removes the cache's name of a file unless a pack has chunks in it. Never rejects. */
  removeIfEmpty(path: string): Promise<void>;
}

/** Functions to call after an event, in the order of their registration. */
interface Listeners<Event extends readonly unknown[]> {
  add(listener: (...event: Event) => void): () => void;
  emit(...event: Event): void;
}

export function createListeners<Event extends readonly unknown[]>(): Listeners<Event> {
  const listeners = new Set<{ readonly emit: (...event: Event) => void }>();
  return {
    add(emit) {
      const listener = { emit }; // the same function can be registered twice
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    emit(...event) {
      for (const listener of listeners) listener.emit(...event);
    },
  };
}
