import { ownPacksOf, publicScope, usedChunks } from '@quarry/content';
import type {
  DedupScope,
  ImageCatalog,
  ImageHash,
  ImageRecord,
  ImageRef,
  PackCache,
  PackId,
  UsedChunks,
} from '@quarry/content';
import { usableRecords } from '@quarry/download';
import type { Trust } from '@quarry/download';
import type { ShelvedOn } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';

/** An image's Glance metadata, together with its state on this seeder. */
export interface GlanceSnapshot {
  readonly ref: ImageRef;
  readonly name: string;
  readonly imageBytes: number;
  readonly hash?: ImageHash | undefined;
  readonly dedupScope: DedupScope | undefined;
  readonly baseImage?: ImageRef | undefined;
  /** The `instance_uuid` property, which users can set. */
  readonly instance?: string | undefined;
  readonly visibility?: string | undefined;
  readonly owner?: string | undefined;
  /** The `owner_id` property, in which Nova records the instance's project. Users can set it. */
  readonly instanceOwner?: string | undefined;
  /** The `disk_format` in Glance. */
  readonly format?: string | undefined;
  /** The creation time reported by Glance, as Unix time. Users cannot change it. */
  readonly createdAtMs?: number | undefined;
  /** See `ShelvedReplicasDeps.noteShelvedOn`. */
  readonly shelvedOn?: ShelvedOn | undefined;
  /** Bytes that seeders have read from the Glance store in the background, with no download waiting. */
  readonly backgroundBytes?: number | undefined;
  /** `queued` means that the seeder is about to sign the image, or is waiting for its offer. */
  readonly stage: 'queued' | 'seeded' | 'skipped';
  /**
   * False if the seeder never reads the image in the background, because a rule forbids it or the image is deactivated
   * in Glance.
   */
  readonly isTaken?: boolean | undefined;
  /** Set if an operator has purged the image. The purge lasts until the image is requested again. */
  readonly purge?: object | undefined;
  readonly isRequested?: boolean | undefined;
  /** Why the image is in this stage, phrased as a clause for operators. */
  readonly reason?: string | undefined;
  /** The Unix time at which this seeder signed the image. */
  readonly seeded: { readonly atMs: number } | undefined;
}

export interface SnapshotCache {
  readonly cache: Pick<PackCache, 'present' | 'access'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>;
  readonly trust: Trust;
}

/**
 * Matches the name that Nova gives to the snapshot of a shelved instance (`nova/compute/api.py`, `API.shelve`). Public
 * and community images never match, because their replicas would not count toward the allowance of their project.
 */
export function isShelvedSnapshot(image: {
  readonly name?: string | undefined;
  readonly dedupScope?: DedupScope | undefined;
}): boolean {
  return image.name?.endsWith('-shelved') === true && image.dedupScope !== publicScope;
}

export function ageOf(
  { createdAtMs }: Pick<GlanceSnapshot, 'createdAtMs'>,
  wallMs: number,
  recentMs: number,
): Pick<Snapshot, 'ageMs' | 'isRecent'> {
  const ageMs = wallMs - (createdAtMs ?? wallMs);
  return { ageMs, isRecent: ageMs <= recentMs };
}

/** Returns the seeder-signed records of an image in this host's catalog. */
export async function findSigned(
  { catalog, trust }: Pick<SnapshotCache, 'catalog' | 'trust'>,
  ref: ImageRef,
): Promise<readonly ImageRecord[]> {
  return usableRecords(await catalog.findRecords(ref), trust, { ref });
}

export interface ImageNeeds extends UsedChunks {
  /** The private packs that belong to the image itself. All others are shared with its base images. */
  readonly ownPacks: ReadonlySet<PackId>;
  /** The private image from which it borrows packs. */
  readonly privateBase: ImageRef | undefined;
}

/**
 * Returns the chunks that an image uses, or undefined if this host is missing its signed manifest or any of its pack
 * descriptors.
 */
export async function readNeeds(deps: SnapshotCache, ref: ImageRef): Promise<ImageNeeds | undefined> {
  const [record] = await findSigned(deps, ref);
  const manifest = record && (await deps.catalog.findManifest(record.manifest));
  const used = manifest && usedChunks(manifest, (pack) => deps.cache.present(pack)?.chunkCount);
  return (
    manifest && used && { ...used, ownPacks: new Set(ownPacksOf(manifest)), privateBase: manifest.privateBase?.key.ref }
  );
}
