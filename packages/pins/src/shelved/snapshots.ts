import { usedChunks } from '@quarry/content';
import type {
  DedupScope,
  ImageCatalog,
  ImageHash,
  ImageRecord,
  ImageRef,
  PackCache,
  UsedChunks,
} from '@quarry/content';
import { usableRecords } from '@quarry/download';
import type { Trust } from '@quarry/download';
import type { ShelvedOn } from '../pin.ts';
import type { Snapshot } from './replica-facts.ts';

/** An image as Glance describes it, with its state on this seeder. */
export interface GlanceSnapshot {
  readonly ref: ImageRef;
  readonly name: string;
  readonly imageBytes: number;
  readonly hash?: ImageHash | undefined;
  readonly dedupScope: DedupScope | undefined;
  readonly baseImage?: ImageRef | undefined;
  /** The `disk_format` in Glance. */
  readonly format?: string | undefined;
  /** Unix time from Glance. Users cannot change it. */
  readonly createdAtMs?: number | undefined;
  /** See `ShelvedReplicasDeps.noteShelvedOn`. */
  readonly shelvedOn?: ShelvedOn | undefined;
  /** The bytes that seeders have read from the store while no download waited. */
  readonly backgroundBytes?: number | undefined;
  /** `queued`: the seeder is about to sign it, or waits for its offer. */
  readonly stage: 'queued' | 'seeded' | 'skipped';
  /** False if the seeder never reads it unasked: a rule forbids that, or Glance has deactivated it. */
  readonly isTaken?: boolean | undefined;
  /** Why it has this stage, as a clause for operators. */
  readonly reason?: string | undefined;
  /** The Unix time at which this seeder has signed it. */
  readonly seeded: { readonly atMs: number } | undefined;
}

export interface SnapshotCache {
  readonly cache: Pick<PackCache, 'present' | 'access'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'findManifest'>;
  readonly trust: Trust;
}

/** Nova gives this name to the snapshot of a shelved instance (`nova/compute/api.py`, `API.shelve`). */
export function isShelvedName(name: string): boolean {
  return name.endsWith('-shelved');
}

export function ageOf(
  { createdAtMs }: Pick<GlanceSnapshot, 'createdAtMs'>,
  wallMs: number,
  recentMs: number,
): Pick<Snapshot, 'ageMs' | 'isRecent'> {
  const ageMs = wallMs - (createdAtMs ?? wallMs);
  return { ageMs, isRecent: ageMs <= recentMs };
}

/** The records of an image that this host has from seeders. */
export async function findSigned(
  { catalog, trust }: Pick<SnapshotCache, 'catalog' | 'trust'>,
  ref: ImageRef,
): Promise<readonly ImageRecord[]> {
  return usableRecords(await catalog.findRecords(ref), trust, { ref });
}

/** The chunks of an image. Undefined if this host lacks its signed manifest, or one of its descriptors. */
export async function readNeeds(deps: SnapshotCache, ref: ImageRef): Promise<UsedChunks | undefined> {
  const [record] = await findSigned(deps, ref);
  const manifest = record && (await deps.catalog.findManifest(record.manifest));
  return manifest && usedChunks(manifest, (pack) => deps.cache.present(pack)?.chunkCount);
}
