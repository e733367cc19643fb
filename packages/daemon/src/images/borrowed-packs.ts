/**
 * Lends packs of the store to a rehearsal, and removes afterwards what it has added.
 *
 * A journal names the chunks that each pack had. It is durable before the first write, so the next start finishes the
 * removal after a crash. Each real download and upload references its packs, and a lazy file pins them. In such
 * a pack, the chunks of the images in the catalog stay too. A rehearsal adds no image to the catalog.
 */
import { rm } from 'node:fs/promises';
import { addAll, chunkNeeds, createChunkSet, minus, plainBytesOf } from '@quarry/content';
import type { ChunkSet, ImageCatalog, PackDescriptor, PackId, PackReference, PackStore } from '@quarry/content';
import { punchHole } from '@quarry/runtime/linux';
import { createSemaphore, readSaved, replaceFile } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { fromJson, textAs } from '@quarry/runtime/schema';
import * as v from 'valibot';

export interface BorrowedPacks {
  /** The store for the swarm and for rehearsals. Its references delay the removal, but keep nothing. */
  readonly swarmStore: Required<PackStore>;
  /**
   * Notes what these packs contain. Chunks that arrive later are removed after the reference is released.
   * `onShortage` is called before the store evicts anything. It must release the reference.
   */
  borrow(packs: readonly PackId[], onShortage: () => Promise<void>): Promise<PackReference>;
  /** Removes what can be removed now, and tries the rest again later. Resolves to false if the caller should wait. */
  restore(): Promise<boolean>;
}

interface BorrowDeps {
  readonly store: Required<PackStore>;
  readonly catalog: ImageCatalog;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Entry {
  readonly pack: PackId;
  /** The bits of the chunks that were present, in base64. Empty: the pack was unknown. */
  readonly had: string;
  /** Whether something other than a rehearsal has referenced the pack since then. */
  isUsed: boolean;
}

const RETRY_MS = 1000;

/** Everything except the swarm and rehearsals must use the returned `store`. */
export async function openBorrowedPacks(
  deps: BorrowDeps,
  path: string,
  lifecycle: Lifecycle,
): Promise<{ readonly store: Required<PackStore>; readonly borrowed: BorrowedPacks }> {
  const { store, clock, logger } = deps;
  const saved = await readSaved(path, parseJournal, (details) =>
    logger.warn('the journal of a rehearsal was damaged, so its chunks stay like others', details),
  ).catch(() => undefined);
  const entries = new Map(saved?.map((entry) => [entry.pack, entry]));
  const [real, other] = [countReferences(store), countReferences(store)];
  const shortages = new Set<() => Promise<void>>();
  const [changing, saving] = [createSemaphore(1), createSemaphore(1)];
  const save = (): Promise<void> =>
    saving.run(() =>
      entries.size > 0 ? replaceFile(path, JSON.stringify([...entries.values()])) : rm(path, { force: true }),
    );
  const warn = (error: unknown): void => logger.warn('cannot remove the data of a rehearsal yet', { error });
  let cancelRetry = (): void => {};
  const restore = (): Promise<boolean> =>
    changing.run(async () => {
      if (entries.size === 0) return true;
      const isIdle = (pack: PackId): boolean => !real.has(pack) && !other.has(pack);
      await removeAdded(deps, entries, isIdle)
        .then((count) => (count > 0 ? save() : undefined))
        .catch(warn);
      cancelRetry();
      if (entries.size > 0 && !lifecycle.signal.aborted) cancelRetry = clock.after(RETRY_MS, () => void restore());
      return entries.keys().every(real.has);
    });
  await restore();
  lifecycle.onClose('the data of a rehearsal', async () => {
    await restore();
    cancelRetry();
  });

  const reference: PackStore['reference'] = (ids) => {
    const packs = [...ids];
    const unused = packs.flatMap((pack) => entries.get(pack) ?? []).filter(({ isUsed }) => !isUsed);
    for (const entry of unused) entry.isUsed = true;
    if (unused.length > 0) save().catch(warn);
    return real.reference(packs);
  };
  const evict: PackStore['evict'] = async (maxBytes, options) => {
    if (options?.only || store.usage().storedBytes <= maxBytes) return await store.evict(maxBytes, options);
    await Promise.all([...shortages].map((giveUp) => giveUp()));
    await restore();
    // No image must make room for chunks that go as soon as they have been sent to another host.
    const going = [...entries.values()].filter(({ pack }) => !real.has(pack));
    const sizes = await Promise.all(going.map((entry) => addedBytes(store, entry)));
    return await store.evict(maxBytes + sizes.reduce((sum, bytes) => sum + bytes, 0), options);
  };
  const borrow: BorrowedPacks['borrow'] = (packs, onShortage) =>
    changing.run(async () => {
      const referenced = other.reference(packs);
      const giveUp = (): Promise<void> => onShortage();
      const release = (): void => {
        referenced.release();
        shortages.delete(giveUp);
      };
      try {
        shortages.add(giveUp);
        for (const pack of packs.filter((id) => !entries.has(id))) {
          const had = Buffer.from(store.present(pack)?.bits ?? []).toString('base64');
          entries.set(pack, { pack, had, isUsed: real.has(pack) });
        }
        await save();
        return { release };
      } catch (error) {
        release();
        throw error;
      }
    });
  return {
    store: { ...store, reference, evict },
    borrowed: { swarmStore: { ...store, reference: other.reference }, borrow, restore },
  };
}

/** Uncompressed bytes that the pack has got since it was borrowed. */
async function addedBytes(store: PackStore, { pack, had }: Entry): Promise<number> {
  const descriptor = await store.findPack(pack).catch(() => undefined);
  const present = store.present(pack);
  const added = present && had !== '' ? minus(present, { ...present, bits: Buffer.from(had, 'base64') }) : present;
  return descriptor && added ? plainBytesOf(descriptor, added) : 0;
}

/** Restores the idle packs, and deletes their entries. Resolves to the number of deleted entries. */
async function removeAdded(
  deps: BorrowDeps,
  entries: Map<PackId, Entry>,
  isIdle: (pack: PackId) => boolean,
): Promise<number> {
  const { store } = deps;
  const idle = [...entries.values()].filter(({ pack }) => isIdle(pack)).map((entry) => ({ ...entry }));
  if (idle.length === 0) return 0;
  const pinned = new Set([...(await store.pins()).values()].flat());
  const used = idle.flatMap(({ pack, isUsed }) => (isUsed || pinned.has(pack) ? [pack] : []));
  const kept = await chunksOfImages(deps, new Set(used));
  const isUnchanged = ({ pack, isUsed }: Entry): boolean => isIdle(pack) && entries.get(pack)?.isUsed === isUsed;
  const isNew = ({ pack, had }: Entry): boolean => had === '' && !kept.has(pack) && !pinned.has(pack);
  // The store evicts no pack that is referenced or being sent. If it is not open, this rejects, and the entries stay.
  await store.evict(0, { only: new Set(idle.filter((one) => isNew(one) && isUnchanged(one)).map(({ pack }) => pack)) });
  const before = entries.size;
  for (const entry of idle) {
    const { pack, had } = entry;
    const present = store.present(pack);
    if (!isUnchanged(entry)) continue;
    if (present) {
      const keep = kept.get(pack) ?? createChunkSet(present.chunkCount);
      if (had !== '') addAll(keep, { ...keep, bits: Buffer.from(had, 'base64') });
      await store.dropChunks(pack, minus(present, keep), { punchHole });
    }
    if (!present || !isNew(entry)) entries.delete(pack);
  }
  return before - entries.size;
}

/** The chunks of these packs that the images in the catalog consist of. */
async function chunksOfImages(
  { store, catalog }: BorrowDeps,
  packs: ReadonlySet<PackId>,
): Promise<ReadonlyMap<PackId, ChunkSet>> {
  const found = new Map<PackId, ChunkSet>();
  for await (const record of packs.size > 0 ? catalog.listRecords() : []) {
    const manifest = await catalog.findManifest(record.manifest);
    if (!manifest?.packs.some((pack) => packs.has(pack))) continue;
    const known = new Map<PackId, PackDescriptor | undefined>();
    for (const pack of manifest.packs) known.set(pack, await store.findPack(pack));
    // A download of a range has only some descriptors. All chunks of its packs stay then.
    const needs = known.values().every(Boolean) && chunkNeeds(manifest, (pack) => known.get(pack) as PackDescriptor);
    for (const pack of manifest.packs.filter((id) => packs.has(id))) {
      const chunks = needs ? needs.get(pack) : store.present(pack);
      const earlier = found.get(pack);
      if (chunks && earlier) addAll(chunks, earlier);
      if (chunks) found.set(pack, chunks);
    }
  }
  return found;
}

/** References packs of the store, and knows which packs have such a reference. */
function countReferences(store: PackStore): Pick<PackStore, 'reference'> & { readonly has: (pack: PackId) => boolean } {
  const counts = new Map<PackId, number>();
  const add = (packs: readonly PackId[], by: number): void => {
    for (const pack of packs) if (counts.set(pack, (counts.get(pack) ?? 0) + by).get(pack) === 0) counts.delete(pack);
  };
  return {
    has: (pack) => counts.has(pack),
    reference(ids) {
      const packs = [...ids];
      const reference = store.reference(packs);
      add(packs, 1);
      return {
        release() {
          add(packs.splice(0), -1);
          reference.release();
        },
      };
    },
  };
}

const parseJournal = fromJson<Entry[]>(
  v.array(v.looseObject({ pack: textAs<PackId>(), had: v.string(), isUsed: v.boolean() })),
);
