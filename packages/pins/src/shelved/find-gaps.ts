/**
 * Queries the tracker for snapshot chunks that no host holds, and computes how much would have to be read from the
 * Glance store as a result.
 */
import { intersect, isEmpty } from '@quarry/content';
import type { ChunkSet, ImageRef, PackId, PeerId, UsedChunks } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { findUnreplicated, type ChunksByPack, type Holdings } from '../cluster/find-unreplicated.ts';
import { unionOf } from '../host/decide-space.ts';
import type { GlanceSnapshot } from './snapshots.ts';

export interface GapDeps {
  readonly holdings: Holdings;
  /** The connected compute hosts. */
  readonly nodes: () => readonly PeerId[];
  /** The connected seeders. */
  readonly seeders: () => readonly PeerId[];
  /** See `ShelvedReplicas.hasCompleteReplica`. */
  readonly hasCompleteReplica: (image: ImageRef) => boolean;
}

interface NeededSnapshot {
  readonly snapshot: GlanceSnapshot;
  /**
   * `file` is the set of chunks in the Glance file, and `needs` is the set that an unshelve reads. Each is undefined if
   * this seeder does not know it yet.
   */
  readonly file: UsedChunks | undefined;
  readonly needs: UsedChunks | undefined;
  /** See `ImageNeeds.ownPacks`. Covers both the file and its raw image. */
  readonly ownPacks: ReadonlySet<PackId>;
}

export interface Gap {
  readonly snapshot: GlanceSnapshot;
  /** Whether compute hosts hold everything that an unshelve reads. */
  readonly isReady: boolean;
  readonly storeBytes: number;
}

/** Rejects with the errors of `deps.holdings`. */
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

  return snapshots.map(({ snapshot, file, needs, ownPacks }): Gap => {
    const lacking = needs && [...partOf(needs, notOnHosts).keys()];
    // A replica may hold only partial segments of a retired base image, and the tracker does not report those. If only
    // shared packs appear to be missing, trust a host's report that its replica is complete.
    const isReady =
      lacking?.every((pack) => !ownPacks.has(pack)) === true &&
      (lacking.length === 0 || deps.hasCompleteReplica(snapshot.ref));
    const missing = file && partOf(file, onlyInStore);
    // Even without its raw image, a snapshot can still be served from the caches as the Glance file.
    const avoidsStore = missing?.size === 0 || (needs !== undefined && partOf(needs, onlyInStore).size === 0);
    // Most Glance stores do not support range reads, so one missing chunk means reading the entire file.
    return { snapshot, isReady, storeBytes: isReady || avoidsStore ? 0 : snapshot.imageBytes };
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
