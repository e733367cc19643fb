/** Converts a placement decision into one pin request per host. */
import type { PeerId } from '@quarry/content';
import type { PinName, WantedPin } from '../pin.ts';
import type { ReplicaChange } from './decide-replicas.ts';
import { hasOldHome, capacityOf, type KnownSnapshot } from './listed-pins.ts';
import type { Listing } from './listings.ts';

interface HostRequest {
  readonly add: WantedPin[];
  readonly remove: PinName[];
}

/**
 * Maximum age of the listings that a change can be based on. This allows for the five seconds that a round may wait for
 * an unresponsive host.
 */
const FRESH_MS = 10_000;

/**
 * Builds the pin request for each host. Changes that depend on a stale listing are deferred, because that listing may
 * include a replica that no longer exists. The caller should refresh the listings in `outdated`.
 */
export function requestsFor(
  snapshots: readonly KnownSnapshot[],
  changes: readonly ReplicaChange<KnownSnapshot>[],
  nowMs: number,
): { readonly requests: ReadonlyMap<PeerId, HostRequest>; readonly outdated: ReadonlySet<Listing> } {
  const changeOf = new Map(changes.map((change) => [change.snapshot, change]));
  const isStale = (listing: Listing): boolean =>
    capacityOf(listing).isAvailable && nowMs - listing.answeredAtMs > FRESH_MS;
  const requests = new Map<PeerId, HostRequest>();
  const outdated = new Set<Listing>();
  const requestOf = (host: PeerId): HostRequest => {
    const request = requests.get(host) ?? { add: [], remove: [] };
    requests.set(host, request);
    return request;
  };
  for (const snapshot of snapshots) {
    const { pins, wanted } = snapshot;
    const { add = [], remove = [] } = changeOf.get(snapshot) ?? {};
    if (changeOf.has(snapshot) && pins.some(({ listing }) => isStale(listing))) {
      for (const { listing } of pins) if (listing.isAnswering) outdated.add(listing);
      continue;
    }
    for (const listed of pins) {
      const { peer } = listed.listing.host;
      if (remove.includes(peer)) requestOf(peer).remove.push(listed.pin);
      else if (wanted && hasOldHome(listed, wanted.shelvedOn)) requestOf(peer).add.push(wanted);
    }
    if (wanted) for (const host of add) requestOf(host).add.push(wanted);
  }
  return { requests, outdated };
}
