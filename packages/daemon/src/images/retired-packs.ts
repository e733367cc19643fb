/**
 * Decides how long a seeder retains the pack descriptors of a deleted public image. A host keeps those packs for as
 * long as Nova has the base file, and new snapshots refer to them. The seeder needs the descriptors to accept offers
 * for such snapshots, so it retains them while any host has the chunks.
 */
import { limits } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';

/**
 * How long a descriptor is retained after its pack was last seen on a host, because that host may just be powered off.
 */
export const RETIRED_MS: number = 7 * 24 * 3_600_000;
const TRACKER_TIMEOUT_MS = 60_000;

interface RetiredPacksDeps {
  readonly swarm: Pick<QuarrySwarm, 'holdings'>;
  readonly clock: Clock;
}

/**
 * Returns a function that takes all public packs that belong to no image, and selects those that no host has held for
 * `RETIRED_MS`. That period starts over after a restart. The function rejects if the tracker does not respond.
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
