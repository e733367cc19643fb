/** Asks the tracker which chunks of some snapshots no host has, and counts what the store would send for them. */
import { intersect, isEmpty } from '@quarry/content';
import type { ChunkSet, ImageRef, PackId, PeerId, UsedChunks } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { findUnreplicated, type ChunksByPack, type Holdings } from '../cluster/find-unreplicated.ts';
import { unionOf } from '../host/decide-space.ts';
import type { GlanceSnapshot, SnapshotCache } from './snapshots.ts';

export interface GapDeps extends Pick<SnapshotCache, 'cache'> {
  readonly holdings: Holdings;
  /** The connected compute hosts. */
  readonly nodes: () => readonly PeerId[];
  /** The connected seeders. */
  readonly seeders: () => readonly PeerId[];
  /** See `ShelvedReplicas.hasWholeCopy`. */
  readonly hasWholeCopy: (image: ImageRef) => boolean;
}

interface NeededSnapshot {
  readonly snapshot: GlanceSnapshot;
  /** The chunks of Glance's file, and those that an unshelve reads. Undefined: this seeder does not know them yet. */
  readonly file: UsedChunks | undefined;
  readonly needs: UsedChunks | undefined;
}

export interface Gap {
  readonly snapshot: GlanceSnapshot;
  /** Whether compute hosts have all that an unshelve reads. */
  readonly isReady: boolean;
  readonly storeBytes: number;
}

/** Rejects like `holdings`. */
export async function findGaps(
  deps: GapDeps,
  snapshots: readonly NeededSnapshot[],
  options: Abortable,
): Promise<Gap[]> {
  const forms = snapshots.flatMap(({ file, needs }) =>
    [...new Set([file, needs])].filter((form) => form !== undefined),
  );
  const { chunks } = unionOf(forms.map((needs) => ({ needs })));
  const notOnHosts = await findUnreplicated(deps.holdings, { chunks, hosts: deps.nodes() }, options);
  const seeders = notOnHosts.size > 0 ? deps.seeders() : [];
  const onlyInStore = await findUnreplicated(deps.holdings, { chunks: notOnHosts, hosts: seeders }, options);
  const isPublic = (pack: PackId): boolean => deps.cache.access(pack)?.kind === 'open';

  return snapshots.map(({ snapshot, file, needs }): Gap => {
    const lacking = needs && [...partOf(needs, notOnHosts).keys()];
    // The tracker does not report parts of segments, and a copy may have only such parts of a retired base image.
    const isReady = lacking?.every(isPublic) === true && (lacking.length === 0 || deps.hasWholeCopy(snapshot.ref));
    const missing = file && partOf(file, onlyInStore);
    // Without its raw image, a snapshot still arrives as Glance's file.
    const isSpared = missing?.size === 0 || (needs !== undefined && partOf(needs, onlyInStore).size === 0);
    // Most stores cannot send parts of a file, so one missing chunk costs the whole file.
    return { snapshot, isReady, storeBytes: isReady || isSpared ? 0 : snapshot.imageBytes };
  });
}

function partOf({ chunks }: UsedChunks, missing: ChunksByPack): ChunksByPack {
  const part = new Map<PackId, ChunkSet>();
  for (const [pack, needed] of chunks) {
    const absent = missing.get(pack);
    const both = absent && intersect(needed, absent);
    if (both && !isEmpty(both)) part.set(pack, both);
  }
  return part;
}
