/**
 * A host keeps the packs of a deleted public image while Nova has its base file, and new snapshots use them. A seeder
 * accepts such an offer only if it knows these packs. So it keeps their descriptors while any host has their chunks.
 */
import { limits } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';

/** Time for which a descriptor stays after the last host had its pack, because that host may only be switched off. */
export const RETIRED_MS: number = 7 * 24 * 3_600_000;
const TRACKER_TIMEOUT_MS = 60_000;

interface RetiredPacksDeps {
  readonly swarm: Pick<QuarrySwarm, 'holdings'>;
  readonly clock: Clock;
}

/**
 * The result gets all public packs that belong to no image, and selects those that no host has had for `RETIRED_MS`.
 * That time begins again at a restart. It rejects if the tracker does not answer.
 */
export function createRetiredPacks({ swarm, clock }: RetiredPacksDeps) {
  let heldAtMs = new Map<PackId, number>();
  return async (packs: readonly PackId[], { signal }: Abortable): Promise<readonly PackId[]> => {
    const query = packs.map((pack) => ({ pack, chunkCount: limits.maxChunksPerPack }));
    const byHost = await within(clock, TRACKER_TIMEOUT_MS, signal, (options) => swarm.holdings(query, options));
    const held = new Set(byHost.values().flatMap(({ whole, partial }) => [...whole.keys(), ...partial]));
    const nowMs = clock.now();
    heldAtMs = new Map(packs.map((pack) => [pack, held.has(pack) ? nowMs : (heldAtMs.get(pack) ?? nowMs)]));
    return packs.filter((pack) => nowMs - (heldAtMs.get(pack) ?? nowMs) >= RETIRED_MS);
  };
}
