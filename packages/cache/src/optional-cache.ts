import type { ImageRecord, ImageRef, PackId, PackReference, PackCache } from '@quarry/content';
import { createDiskCache } from './disk-cache.ts';
import type { DiskCache, DiskCacheDeps } from './disk-cache.ts';
import { createDiskWatch, isCacheFault } from './disk-watch.ts';
import type { DiskWatch } from './disk-watch.ts';
import { CacheError } from './errors.ts';
import type { CacheOptions } from './cache-settings.ts';

/**
 * A cache wrapper that lets the daemon keep running when the cache disk is unusable. Until the directory can be opened,
 * the cache appears empty and rejects changes with CACHE_IO. Once it opens, listeners are notified of all packs and
 * images as if they had just been added.
 */
export interface OptionalCache extends DiskCache {
  /**
   * Returns a signal that is aborted while the cache is not open or its disk is hung. Get a fresh signal for each use.
   */
  readonly loss: () => AbortSignal;
  /** Whether the cache is unavailable or has failed within the last few seconds. Reads may still work. */
  isFailing(): boolean;
}

interface OptionalCacheDeps extends DiskCacheDeps {
  /** Called repeatedly with the current fault, or with undefined if the cache is healthy. */
  readonly onFault: (fault: string | undefined) => void;
}

/** The underlying cache, plus the listeners and references that may have been registered before it was opened. */
interface Slot {
  cache: DiskCache | undefined;
  readonly onPresent: Set<Parameters<PackCache['onPresent']>[0]>;
  readonly onAbsent: Set<(pack: PackId) => void>;
  readonly onChange: Set<(ref: ImageRef, records: readonly ImageRecord[]) => void>;
  readonly references: Set<EarlyReference>;
}

/** A pack reference that was acquired before the cache was opened. */
interface EarlyReference {
  readonly packs: readonly PackId[];
  readonly options: Parameters<PackCache['reference']>[1];
  reference?: PackReference;
}

/**
 * Resolves when the cache has opened, has failed to open, or is still not open after `hangMs`.
 * @throws CacheError CACHE_LOCKED
 */
export async function openOptionalCache(
  deps: OptionalCacheDeps,
  { hangMs, ...options }: CacheOptions & { readonly hangMs: number },
): Promise<OptionalCache> {
  const { clock, logger, onFault } = deps;
  const { directory } = options;
  const users = { onPresent: new Set(), onAbsent: new Set(), onChange: new Set(), references: new Set() };
  const slot = { cache: undefined, ...users } as Slot;
  let opening: Promise<void> | undefined;
  let loss = new AbortController();
  let isClosed = false;
  const onChange = (): void => {
    if (isClosed) return;
    if (!slot.cache || watch.isHanging) loss.abort(new CacheError('CACHE_IO', `cannot use the cache in ${directory}`));
    else if (loss.signal.aborted) loss = new AbortController();
    onFault(watch.fault);
  };
  const open = async (): Promise<void> => {
    const cache = await createDiskCache(deps, options);
    try {
      const records = await Array.fromAsync(slot.onChange.size > 0 ? cache.images.listRecords() : []);
      if (!isClosed) attach(slot, cache, records);
    } finally {
      if (slot.cache !== cache) await cache.close();
    }
    onChange();
  };
  const recover = async (): Promise<void> => {
    if (!slot.cache && !isClosed) await (opening ??= open().finally(() => (opening = undefined)));
  };
  const watch = createDiskWatch({ clock, onChange, recover }, { directory, hangMs });
  try {
    await watch.limit(recover());
  } catch (error) {
    if (!isCacheFault(error)) {
      watch.stop();
      throw error;
    }
  }
  const opened = (): DiskCache => {
    if (slot.cache) return slot.cache;
    throw new CacheError('CACHE_IO', `the cache in ${directory} is not open: ${watch.fault}`, { canRetry: true });
  };
  return {
    packs: optionalPacks(slot, opened, watch),
    images: optionalImages(slot, opened, watch),
    get indexDamage() {
      return slot.cache?.indexDamage;
    },
    loss: () => loss.signal,
    isFailing: () => loss.signal.aborted || watch.fault !== undefined,
    async close() {
      isClosed = true;
      const closing = slot.cache?.close() ?? opening ?? Promise.resolve();
      const closed = closing.catch((error: unknown) =>
        logger.warn('could not save all cache data while closing', { error }),
      );
      watch.stop();
      if (!watch.isHanging) await closed;
    },
  };
}

function attach(slot: Slot, cache: DiskCache, records: readonly ImageRecord[]): void {
  const { onPresent, onAbsent, onChange } = slot;
  const notify =
    <Args extends unknown[]>(listeners: Set<(...args: Args) => void>) =>
    (...args: Args): void => {
      for (const listener of listeners) listener(...args);
    };
  slot.cache = cache;
  for (const early of slot.references) early.reference = cache.packs.reference(early.packs, early.options);
  cache.packs.onPresent(notify(onPresent));
  cache.packs.onAbsent(notify(onAbsent));
  cache.images.onChange(notify(onChange));
  if (onPresent.size > 0)
    for (const { pack } of cache.packs.inventory({ skipsEmpty: true })) notify(onPresent)(pack, 0, 0);
  for (const [ref, all] of Map.groupBy(records, (record) => record.ref)) notify(onChange)(ref, all);
}

function listen<Listener>(listeners: Set<Listener>, listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

function optionalPacks(slot: Slot, opened: () => DiskCache, { observe, limit }: DiskWatch): DiskCache['packs'] {
  const packs = () => opened().packs;
  return {
    onPresent: (listener) => slot.cache?.packs.onPresent(listener) ?? listen(slot.onPresent, listener),
    onAbsent: (listener) => slot.cache?.packs.onAbsent(listener) ?? listen(slot.onAbsent, listener),
    reference(ids, options) {
      if (slot.cache) return packs().reference(ids, options);
      const early: EarlyReference = { packs: [...ids], options };
      slot.references.add(early);
      return {
        release: () => {
          if (slot.references.delete(early)) early.reference?.release();
        },
      };
    },
    inventory: (options) => slot.cache?.packs.inventory(options) ?? [],
    present: (pack) => slot.cache?.packs.present(pack),
    readable: (pack) => slot.cache?.packs.readable(pack),
    access: (pack) => slot.cache?.packs.access(pack),
    evictable: (maxBytes) => slot.cache?.packs.evictable(maxBytes) ?? [],
    usage: () => slot.cache?.packs.usage() ?? { packs: 0, presentBytes: 0, cachedBytes: 0, pinnedPacks: 0 },
    pins: async () => slot.cache?.packs.pins() ?? new Map(),
    findPack: async (...args) => slot.cache && limit(packs().findPack(...args)),
    addPack: async (...args) => limit(packs().addPack(...args)),
    findChunks: async (...args) => observe(packs().findChunks(...args)),
    writePiece: async (...args) => observe(packs().writePiece(...args)),
    beginImage: async (...args) => observe(packs().beginImage(...args)),
    linkImage: async (...args) => observe(packs().linkImage(...args)),
    readChunks: async (...args) => observe(packs().readChunks(...args)),
    async stagePack(abortOptions) {
      const stage = await observe(packs().stagePack(abortOptions));
      const appendBy = stage.appendBy?.bind(stage);
      return {
        append: (...args) => observe(stage.append(...args)),
        ...(appendBy && { appendBy: (...args) => observe(appendBy(...args)) }),
        finish: (...args) => observe(stage.finish(...args)),
        discard: () => stage.discard(),
      };
    },
    chunkFiles: {
      read: async (...args) => observe(packs().chunkFiles.read(...args)),
      open: async (...args) => observe(packs().chunkFiles.open(...args)),
      fill: async (...args) => observe(packs().chunkFiles.fill(...args)),
    },
    sync: async () => observe(packs().sync()),
    pin: async (...args) => observe(packs().pin(...args)),
    unpin: async (reason) => observe(packs().unpin(reason)),
    evict: async (...args) => observe(packs().evict(...args)),
    verify: async (options) => observe(packs().verify(options)),
    discard: async (...args) => observe(packs().discard(...args)),
    dropChunks: async (...args) => observe(packs().dropChunks(...args)),
    eraseChunks: async (...args) => observe(packs().eraseChunks(...args)),
    close: async () => slot.cache?.packs.close(),
  };
}

function optionalImages(slot: Slot, opened: () => DiskCache, { observe, limit }: DiskWatch): DiskCache['images'] {
  const images = () => opened().images;
  return {
    onChange: (listener) => listen(slot.onChange, listener),
    async *listRecords(abortOptions) {
      yield* slot.cache?.images.listRecords(abortOptions) ?? [];
    },
    findRecords: async (...args) => (slot.cache ? limit(images().findRecords(...args)) : []),
    findManifest: async (...args) => slot.cache && limit(images().findManifest(...args)),
    countRecords: async (...args) => (slot.cache ? limit(images().countRecords(...args)) : 0),
    // No hang timeout for these calls, because they may sync, which is slow on a busy disk. A timeout would cause an
    // upload to be discarded.
    putManifest: async (...args) => observe(images().putManifest(...args)),
    putRecord: async (...args) => observe(images().putRecord(...args)),
    countUses: async (ids, options) => (slot.cache ? observe(images().countUses(ids, options)) : ids.map(() => 0)),
    removeRecords: async (...args) => observe(images().removeRecords(...args)),
  };
}
