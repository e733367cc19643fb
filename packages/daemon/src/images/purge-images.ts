import { asImage, chunkLength, chunksOf, countChunks, imageRef, packBytes, possibleRawImageRef } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, PackId, PackCache } from '@quarry/content';
import { packsUsedOnlyBy, removeOrphanedPacks } from '@quarry/image';
import type { AbortOptions } from '@quarry/runtime';
import type { AffectedImages, PurgeReport, PurgeRequest } from '../common/call-types.ts';
import { DaemonError } from '../common/daemon-error.ts';
import type { ImageLabels } from './image-names.ts';

interface PurgeDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  /** Deletes an image from this host, along with the packs that no other image uses. */
  readonly forget: (ref: ImageRef) => Promise<{ readonly packs: number; readonly bytes: number }>;
  /** Notifies every member that the image was deleted. */
  readonly publishTombstone: (record: ImageRecord) => Promise<void>;
}

/** Reports what `purgeImages` would delete on this host, and rejects with the same errors. */
export async function previewPurge(
  deps: AffectedDeps & Pick<PurgeDeps, 'catalog'>,
  what: string,
  { signal }: AbortOptions,
): Promise<AffectedImages> {
  const records = await findRecords(deps.catalog, what, { signal });
  const packs = await packsUsedOnlyBy(deps.catalog, records, { signal });
  const affected = await affectedImages(deps, packs, { signal, among: records });
  const without = new Set(records.map(({ ref }) => ref)).difference(new Set(affected.images.map(({ image }) => image)));
  const empty = Array.from(without, (image) => ({ image, name: deps.labels.of(image).name, bytes: 0 }));
  return { ...affected, images: [...affected.images, ...empty] };
}

/** @throws DaemonError DAEMON_BAD_REQUEST, or DAEMON_IMAGE_NOT_FOUND if no record matches */
export async function purgeImages(
  { cache, catalog, forget, publishTombstone }: PurgeDeps,
  { what, isClusterWide }: PurgeRequest,
  { signal }: AbortOptions,
): Promise<PurgeReport> {
  const records = await findRecords(catalog, what, { signal });
  const images = [...new Set(records.map(({ ref }) => ref))];
  let packs = 0;
  let bytes = 0;
  for (const ref of images) {
    signal?.throwIfAborted();
    const removed = await forget(ref);
    packs += removed.packs;
    bytes += removed.bytes;
  }
  // Also remove orphaned chunks, left by an earlier record or a failed read, which cannot be purged by image name.
  const unnamed = await removeOrphanedPacks({ cache, catalog }, { isPurge: what === 'all', signal });
  packs += unnamed.evictedPacks;
  bytes += unnamed.evictedBytes;
  let notified = 0; // publish after the local purge: a tombstone also deletes the image here
  if (isClusterWide) {
    const byKey = new Map(
      records.map((record) => [`${record.ref} ${record.imageBytes} ${record.hash?.value}`, record]),
    );
    for (const record of byKey.values().filter(({ hash }) => hash !== undefined)) {
      await publishTombstone(record);
      notified += 1;
    }
  }
  return {
    images,
    packs,
    bytes,
    clusterWideCount: notified,
    borrowers: await findBorrowers(catalog, images, { signal }),
  };
}

async function findBorrowers(
  catalog: ImageCatalog,
  bases: readonly ImageRef[],
  { signal }: AbortOptions,
): Promise<ImageRef[]> {
  const borrowers = new Set<ImageRef>();
  for (const record of await Array.fromAsync(catalog.listRecords({ signal }))) {
    const manifest = record.secret && (await catalog.findManifest(record.manifest, { signal }));
    const base = manifest?.privateBase?.key.ref;
    if (base && bases.includes(base)) borrowers.add(asImage(record).ref);
  }
  return [...borrowers];
}

/** Finds the records that `what` selects. A raw image's record is returned under the reference of its image. */
async function findRecords(catalog: ImageCatalog, what: string, { signal }: AbortOptions): Promise<ImageRecord[]> {
  const records: ImageRecord[] = [];
  if (isGroup(what)) {
    for await (const record of catalog.listRecords({ signal }))
      if (what === 'all' || record.dedupScope === what) records.push(asImage(record));
  } else {
    const ref = imageRef(what);
    for (const each of [ref, possibleRawImageRef(ref)].filter((one) => one !== undefined))
      records.push(...(await catalog.findRecords(each, { signal })).map(asImage).filter((one) => one.ref === ref));
  }
  if (records.length > 0 || what === 'all') return records;
  throw new DaemonError('DAEMON_IMAGE_NOT_FOUND', `this host does not have the image ${JSON.stringify(what)}`, {
    details: { what },
  });
}

/** Whether `what` selects a group of images rather than a single image. */
export function isGroup(what: string): boolean {
  return what === 'all' || what.startsWith('project:');
}

export interface AffectedDeps {
  readonly cache: Pick<PackCache, 'findPack' | 'present'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords' | 'findManifest'>;
  readonly labels: Pick<ImageLabels, 'of'>;
}

/** Lists the images that use any of these packs, most affected first. `among` defaults to all records. */
export async function affectedImages(
  { cache, catalog, labels }: AffectedDeps,
  packs: Iterable<PackId>,
  { signal, among }: AbortOptions & { readonly among?: readonly ImageRecord[] },
): Promise<AffectedImages> {
  const bytesOf = new Map<PackId, number>();
  for (const pack of packs) bytesOf.set(pack, await presentPackBytes(cache, pack));
  const sum = (some: Iterable<PackId>): number => Array.from(some, (pack) => bytesOf.get(pack) ?? 0).reduce(add, 0);
  const packsOf = new Map<ImageRef, Set<PackId>>();
  for (const record of among ?? (await Array.fromAsync(catalog.listRecords({ signal }), asImage))) {
    const known = packsOf.get(record.ref) ?? new Set<PackId>();
    const manifest = await catalog.findManifest(record.manifest, { signal });
    for (const pack of manifest?.packs ?? []) if (bytesOf.has(pack)) known.add(pack);
    if (known.size > 0) packsOf.set(record.ref, known);
  }
  const images = Array.from(packsOf, ([image, used]) => ({ image, name: labels.of(image).name, bytes: sum(used) }));
  return { images: images.sort((a, b) => b.bytes - a.bytes), bytes: sum(bytesOf.keys()) };
}

async function presentPackBytes(cache: AffectedDeps['cache'], pack: PackId): Promise<number> {
  const descriptor = await cache.findPack(pack);
  const present = cache.present(pack);
  if (!descriptor || !present) return 0;
  if (countChunks(present) === descriptor.chunkCount) return packBytes(descriptor);
  return Array.from(chunksOf(present), (chunk) => chunkLength(descriptor, chunk)).reduce(add, 0);
}

function add(a: number, b: number): number {
  return a + b;
}
