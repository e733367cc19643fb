/** Deletes the images that a purge target selects from this host, and checks that their data is gone. */
import { asImage, plainBytesOf } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, PackId, PackCache } from '@quarry/content';
import { filterUnusedPacks, packsUsedOnlyBy, removeOrphanedChunks, removeOrphanedPacks } from '@quarry/image';
import { createSemaphore } from '@quarry/runtime';
import type { AbortOptions, Clock } from '@quarry/runtime';
import type { AffectedImages, PurgedImages } from '../common/call-types.ts';
import { baseNameOf } from './base-file-names.ts';
import type { ImageLifecycle } from './image-lifecycle.ts';
import type { ImageLabels } from './image-names.ts';
import { targetOf, targetsOfImage, targetsOfScope } from './purges.ts';

interface PurgerDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  readonly clock: Clock;
}

interface PurgeOptions extends AbortOptions {
  /** Further images to include, each given by its `baseNameOf`. */
  readonly owned?: ReadonlySet<string> | undefined;
}

/** For targets, see `targetOf`. */
export interface Purger {
  /** Reports what `purge` would delete. A raw image's record is returned under the reference of its image. */
  preview(
    target: string,
    options: PurgeOptions,
  ): Promise<AffectedImages & { readonly packs: number; readonly records: readonly ImageRecord[] }>;
  purge(target: string, options: PurgeOptions): Promise<PurgedImages>;
  /** Deletes the records that were published before a purge. `purges` gives the time for each target. */
  catchUp(purges: ReadonlyMap<string, number>, options: AbortOptions): Promise<void>;
}

/** Canceled transfers and pins take a moment to release their packs. */
const RELEASE_MS = 3000;
const POLL_MS = 250;

export function createPurger(deps: PurgerDeps): Purger {
  const { cache, catalog, images, labels, clock } = deps;
  const deleting = createSemaphore(1);
  /** The packs of deleted records that may still be in use, by target. No record leads to them anymore. */
  const lingering = new Map<string, readonly PackId[]>();

  const remove = async (target: string, records: readonly ImageRecord[], untilMs: number, options: AbortOptions) => {
    const own = await packsUsedOnlyBy(catalog, records, options);
    lingering.set(target, [...(lingering.get(target) ?? []), ...own]);
    const removed = { packs: 0, bytes: 0 };
    for (const ref of refsOf(records)) {
      options.signal?.throwIfAborted();
      const { packs, bytes } = await images.forget(ref, 'purged', ({ publishedAtMs }) => publishedAtMs <= untilMs);
      removed.packs += packs;
      removed.bytes += bytes;
    }
    return removed;
  };
  const findLingering = async (target: string, options: AbortOptions): Promise<readonly PackId[]> => {
    const readable = (lingering.get(target) ?? []).filter((pack) => cache.readable(pack));
    lingering.set(target, await filterUnusedPacks(catalog, readable, options));
    return lingering.get(target) ?? [];
  };

  const purge: Purger['purge'] = async (target, options) => {
    const records = await findRecords(catalog, target, options);
    let { packs, bytes } = await remove(target, records, Infinity, options);
    const left = new Set([...(await findLingering(target, options)), ...packsOfGroup(cache, target)]);
    const untilMs = clock.now() + RELEASE_MS;
    for (;;) {
      // Orphaned chunks, left by an earlier record or a failed read, cannot be purged by image name.
      const orphans = await removeOrphanedPacks(deps, { isPurge: target === targetOf('all'), ...options });
      packs += orphans.evictedPacks;
      bytes += orphans.evictedBytes;
      const leftBytes = await readableBytes(cache, left);
      if (leftBytes === 0 || clock.now() >= untilMs) {
        const refs = refsOf(records);
        bytes += await removeOrphanedChunks(deps, options);
        return { images: refs, packs, bytes, leftBytes, borrowers: await findBorrowers(catalog, target, options) };
      }
      await clock.sleep(POLL_MS, options);
    }
  };

  return {
    async preview(target, options) {
      const records = await findRecords(catalog, target, options);
      const packs = new Set([...(await packsUsedOnlyBy(catalog, records, options)), ...packsOfGroup(cache, target)]);
      const affected = await affectedImages(deps, packs, { ...options, among: records });
      const without = new Set(refsOf(records)).difference(new Set(affected.images.map(({ image }) => image)));
      const empty = Array.from(without, (image) => ({ image, name: labels.of(image).name, bytes: 0 }));
      return { images: [...affected.images, ...empty], bytes: affected.bytes, packs: packs.size, records };
    },
    purge: (target, options) => deleting.run(() => purge(target, options), options),
    catchUp: (purges, options) =>
      deleting.run(async () => {
        const records = await Array.fromAsync(catalog.listRecords(options), asImage);
        const covering = (record: ImageRecord): string | undefined =>
          targetsOfImage(record).find((target) => {
            const atMs = purges.get(target);
            return atMs !== undefined && record.publishedAtMs <= atMs;
          });
        for (const [target, covered] of Map.groupBy(records, covering))
          if (target !== undefined) await remove(target, covered, purges.get(target) ?? 0, options);
        await removeOrphanedChunks(deps, options);
      }, options),
  };
}

function refsOf(records: readonly ImageRecord[]): ImageRef[] {
  return [...new Set(records.map(({ ref }) => ref))];
}

async function findRecords(
  catalog: ImageCatalog,
  target: string,
  { owned, ...options }: PurgeOptions,
): Promise<ImageRecord[]> {
  const records = await Array.fromAsync(catalog.listRecords(options), asImage);
  return records.filter((record) => targetsOfImage(record).includes(target) || owned?.has(baseNameOf(record.ref)));
}

/** Lists the cached packs of a project or of `all`, whether or not an image uses them. */
function packsOfGroup(cache: PackCache, target: string): PackId[] {
  const byScope = Map.groupBy(cache.inventory({ skipsEmpty: true }), ({ dedupScope }) => dedupScope);
  return [...byScope].flatMap(([scope, packs]) =>
    targetsOfScope(scope).includes(target) ? packs.map(({ pack }) => pack) : [],
  );
}

/** Includes discarded packs that are still being read. */
async function readableBytes(cache: PackCache, packs: Iterable<PackId>): Promise<number> {
  let bytes = 0;
  for (const pack of packs) {
    const descriptor = cache.readable(pack) && (await cache.findPack(pack));
    const chunks = cache.readable(pack);
    if (descriptor && chunks) bytes += plainBytesOf(descriptor, chunks);
  }
  return bytes;
}

async function findBorrowers(
  catalog: ImageCatalog,
  target: string,
  { owned, ...options }: PurgeOptions,
): Promise<ImageRef[]> {
  const borrowers = new Set<ImageRef>();
  for (const record of await Array.fromAsync(catalog.listRecords(options))) {
    const manifest = record.secret && (await catalog.findManifest(record.manifest, options));
    const base = manifest?.privateBase;
    if (!base) continue;
    if (targetsOfImage(base.key).includes(target) || owned?.has(baseNameOf(base.key.ref)))
      borrowers.add(asImage(record).ref);
  }
  return [...borrowers];
}

interface AffectedDeps {
  readonly cache: Pick<PackCache, 'inventory'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords' | 'findManifest'>;
  readonly labels: Pick<ImageLabels, 'of'>;
}

/** Lists the images that use any of these packs, most affected first. `among` defaults to all records. */
export async function affectedImages(
  { cache, catalog, labels }: AffectedDeps,
  packs: Iterable<PackId>,
  { signal, among }: AbortOptions & { readonly among?: readonly ImageRecord[] },
): Promise<AffectedImages> {
  const chosen = new Set(packs);
  const bytesOf = new Map<PackId, number>();
  for (const { pack, presentBytes } of cache.inventory()) if (chosen.has(pack)) bytesOf.set(pack, presentBytes);
  const sum = (some: Iterable<PackId>): number => [...some].reduce((all, pack) => all + (bytesOf.get(pack) ?? 0), 0);
  const packsOf = new Map<ImageRef, Set<PackId>>();
  for (const record of among ?? (await Array.fromAsync(catalog.listRecords({ signal }), asImage))) {
    const known = packsOf.get(record.ref) ?? new Set<PackId>();
    const manifest = await catalog.findManifest(record.manifest, { signal });
    for (const pack of manifest?.packs ?? []) if (chosen.has(pack)) known.add(pack);
    if (known.size > 0) packsOf.set(record.ref, known);
  }
  const images = Array.from(packsOf, ([image, used]) => ({ image, name: labels.of(image).name, bytes: sum(used) }));
  return { images: images.sort((a, b) => b.bytes - a.bytes), bytes: sum(bytesOf.keys()) };
}
