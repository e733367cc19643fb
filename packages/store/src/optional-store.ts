import type { ImageRecord, ImageRef, PackId, PackReference, PackStore } from '@quarry/content';
import { createDiskStore } from './disk-store.ts';
import type { DiskStore, DiskStoreDeps } from './disk-store.ts';
import { createDiskWatch, isStoreFault } from './disk-watch.ts';
import type { DiskWatch } from './disk-watch.ts';
import { StoreError } from './errors.ts';
import type { StoreOptions } from './store-settings.ts';

/**
 * The store of a daemon that can do without it. Until the directory can be opened, the store is empty and rejects
 * changes with CACHE_IO. Then its listeners learn of all packs and images, as if they had just arrived.
 */
export interface OptionalStore extends DiskStore {
  /** The result is aborted while the store is not open or its disk hangs. Call it again for each use. */
  readonly loss: () => AbortSignal;
  /** Whether the store is lost or has failed within the last seconds. It may still be able to read. */
  isFailing(): boolean;
}

interface OptionalStoreDeps extends DiskStoreDeps {
  /** Called again and again with the current fault. Undefined: the store works. */
  readonly onFault: (fault: string | undefined) => void;
}

/** The store and its users, who may have come before it. */
interface Slot {
  store: DiskStore | undefined;
  readonly onPresent: Set<Parameters<PackStore['onPresent']>[0]>;
  readonly onAbsent: Set<(pack: PackId) => void>;
  readonly onChange: Set<(ref: ImageRef, records: readonly ImageRecord[]) => void>;
  readonly references: Set<EarlyReference>;
}

/** A reference from the time before the store was open. */
interface EarlyReference {
  readonly packs: readonly PackId[];
  readonly options: Parameters<PackStore['reference']>[1];
  reference?: PackReference;
}

/**
 * Resolves when the store is open, has failed to open, or has not opened within `hangMs`.
 * @throws StoreError CACHE_LOCKED
 */
export async function openOptionalStore(
  deps: OptionalStoreDeps,
  { hangMs, ...options }: StoreOptions & { readonly hangMs: number },
): Promise<OptionalStore> {
  const { clock, logger, onFault } = deps;
  const { directory } = options;
  const users = { onPresent: new Set(), onAbsent: new Set(), onChange: new Set(), references: new Set() };
  const slot = { store: undefined, ...users } as Slot;
  let opening: Promise<void> | undefined;
  let loss = new AbortController();
  let isClosed = false;
  const onChange = (): void => {
    if (isClosed) return;
    if (!slot.store || watch.isHanging) loss.abort(new StoreError('CACHE_IO', `cannot use the cache in ${directory}`));
    else if (loss.signal.aborted) loss = new AbortController();
    onFault(watch.fault);
  };
  const open = async (): Promise<void> => {
    const store = await createDiskStore(deps, options);
    try {
      const records = await Array.fromAsync(slot.onChange.size > 0 ? store.images.listRecords() : []);
      if (!isClosed) attach(slot, store, records);
    } finally {
      if (slot.store !== store) await store.close();
    }
    onChange();
  };
  const recover = async (): Promise<void> => {
    if (!slot.store && !isClosed) await (opening ??= open().finally(() => (opening = undefined)));
  };
  const watch = createDiskWatch({ clock, onChange, recover }, { directory, hangMs });
  try {
    await watch.limit(recover());
  } catch (error) {
    if (!isStoreFault(error)) {
      watch.stop();
      throw error;
    }
  }
  const opened = (): DiskStore => {
    if (slot.store) return slot.store;
    throw new StoreError('CACHE_IO', `the cache in ${directory} is not open: ${watch.fault}`, { canRetry: true });
  };
  return {
    packs: optionalPacks(slot, opened, watch),
    images: optionalImages(slot, opened, watch),
    get indexDamage() {
      return slot.store?.indexDamage;
    },
    loss: () => loss.signal,
    isFailing: () => loss.signal.aborted || watch.fault !== undefined,
    async close() {
      isClosed = true;
      const closing = slot.store?.close() ?? opening ?? Promise.resolve();
      const closed = closing.catch((error: unknown) => logger.warn('the cache could not save everything', { error }));
      watch.stop();
      if (!watch.isHanging) await closed;
    },
  };
}

function attach(slot: Slot, store: DiskStore, records: readonly ImageRecord[]): void {
  const { onPresent, onAbsent, onChange } = slot;
  const notify =
    <Args extends unknown[]>(listeners: Set<(...args: Args) => void>) =>
    (...args: Args): void => {
      for (const listener of listeners) listener(...args);
    };
  slot.store = store;
  for (const early of slot.references) early.reference = store.packs.reference(early.packs, early.options);
  store.packs.onPresent(notify(onPresent));
  store.packs.onAbsent(notify(onAbsent));
  store.images.onChange(notify(onChange));
  if (onPresent.size > 0)
    for (const { pack } of store.packs.inventory({ skipsEmpty: true })) notify(onPresent)(pack, 0, 0);
  for (const [ref, all] of Map.groupBy(records, (record) => record.ref)) notify(onChange)(ref, all);
}

function listen<Listener>(listeners: Set<Listener>, listener: Listener): () => void {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

function optionalPacks(slot: Slot, opened: () => DiskStore, { observe, limit }: DiskWatch): DiskStore['packs'] {
  const packs = () => opened().packs;
  return {
    onPresent: (listener) => slot.store?.packs.onPresent(listener) ?? listen(slot.onPresent, listener),
    onAbsent: (listener) => slot.store?.packs.onAbsent(listener) ?? listen(slot.onAbsent, listener),
    reference(ids, options) {
      if (slot.store) return packs().reference(ids, options);
      const early: EarlyReference = { packs: [...ids], options };
      slot.references.add(early);
      return {
        release: () => {
          if (slot.references.delete(early)) early.reference?.release();
        },
      };
    },
    inventory: (options) => slot.store?.packs.inventory(options) ?? [],
    present: (pack) => slot.store?.packs.present(pack),
    readable: (pack) => slot.store?.packs.readable(pack),
    access: (pack) => slot.store?.packs.access(pack),
    evictable: (maxBytes) => slot.store?.packs.evictable(maxBytes) ?? [],
    usage: () => slot.store?.packs.usage() ?? { packs: 0, presentBytes: 0, storedBytes: 0, pinnedPacks: 0 },
    pins: async () => slot.store?.packs.pins() ?? new Map(),
    findPack: async (...args) => slot.store && limit(packs().findPack(...args)),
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
    close: async () => slot.store?.packs.close(),
  };
}

function optionalImages(slot: Slot, opened: () => DiskStore, { observe, limit }: DiskWatch): DiskStore['images'] {
  const images = () => opened().images;
  return {
    onChange: (listener) => listen(slot.onChange, listener),
    async *listRecords(abortOptions) {
      yield* slot.store?.images.listRecords(abortOptions) ?? [];
    },
    findRecords: async (...args) => (slot.store ? limit(images().findRecords(...args)) : []),
    findManifest: async (...args) => slot.store && limit(images().findManifest(...args)),
    countRecords: async (...args) => (slot.store ? limit(images().countRecords(...args)) : 0),
    // These may sync, which takes long on a busy disk. An upload would be discarded if they gave up.
    putManifest: async (...args) => observe(images().putManifest(...args)),
    putRecord: async (...args) => observe(images().putRecord(...args)),
    countUses: async (ids, options) => (slot.store ? observe(images().countUses(ids, options)) : ids.map(() => 0)),
    removeRecords: async (...args) => observe(images().removeRecords(...args)),
  };
}
