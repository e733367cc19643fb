/** Builds the console's view of prefetches and host coverage from the hosts' responses. Has no side effects. */
import type { ComputeHost, DistributedImage, ImageDistribution, PrefetchSummary } from '@quarry/summaries';
import type { ListedPin, PinsReport } from './api.ts';
import { progressOfPins } from './pin-progress.ts';

export interface DistributionFacts extends PinsReport {
  readonly atMs: number;
  /** All compute hosts, including those that are offline. */
  readonly hosts: readonly {
    readonly peer: string;
    readonly name: string;
    readonly zone: string;
    readonly isConnected: boolean;
  }[];
  /** The fully cached images of each host that responded, by peer ID. */
  readonly cached: ReadonlyMap<string, readonly string[]>;
}

/** A pin, with its host's index in `ImageDistribution.hosts`. */
type IndexedPin = ListedPin & { readonly index: number };

export function makeDistribution({ atMs, pins, unreachable, cached, ...facts }: DistributionFacts): ImageDistribution {
  const sorted = facts.hosts.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const prefetchPins = Map.groupBy(
    pins.filter(({ owner }) => owner === 'prefetch'),
    ({ host }) => host,
  );
  const hosts: ComputeHost[] = [];
  const holdings: { readonly image: string; readonly index: number }[] = [];
  const prefetches: IndexedPin[] = [];
  for (const [index, { peer, name, zone, isConnected }] of sorted.entries()) {
    const images = cached.get(peer);
    if (!isConnected || !images || unreachable.includes(peer)) {
      hosts.push({ name, zone, state: isConnected ? 'unresponsive' : 'offline' });
      continue;
    }
    hosts.push({ name, zone, state: 'reporting' });
    const own = prefetchPins.get(peer) ?? [];
    for (const pin of own) prefetches.push({ ...pin, index });
    // A prefetch can finish between the host's two responses.
    const prefetched = own.flatMap(({ state, image }) => (state === 'complete' ? image : []));
    for (const image of new Set([...images, ...prefetched])) holdings.push({ image, index });
  }
  const holdingsByImage = Map.groupBy(holdings, ({ image }) => image);
  const prefetchesByImage = Map.groupBy(prefetches, ({ image }) => image);
  const images = [...new Set([...holdingsByImage.keys(), ...prefetchesByImage.keys()])].map(
    (image): DistributedImage => {
      const ofImage = prefetchesByImage.get(image);
      const cachedOn = (holdingsByImage.get(image) ?? []).map(({ index }) => index);
      return { image, cachedOn, prefetch: ofImage && summarizePrefetch(ofImage) };
    },
  );
  return { atMs, hosts, images };
}

function summarizePrefetch(pins: readonly IndexedPin[]): PrefetchSummary {
  // A host has several pins if the image was signed again with a new manifest.
  const byHost = [...Map.groupBy(pins, ({ index }) => index)];
  const expiries = pins.map(({ untilMs }) => untilMs ?? Infinity);
  const dateOrNull = (ms: number): number | null => (Number.isNaN(new Date(ms).getTime()) ? null : ms);
  return {
    pinnedOn: byHost.map(([host]) => host),
    completeHosts: byHost.filter(([, own]) => own.every(({ state }) => state === 'complete')).length,
    failures: byHost.flatMap(([host, own]) => {
      const failed = own.find(({ state }) => state === 'failed');
      return failed ? { host, reason: failed.reason } : [];
    }),
    percent: progressOfPins(pins).percent,
    firstExpiryMs: dateOrNull(Math.min(...expiries)),
    lastExpiryMs: dateOrNull(Math.max(...expiries)),
  };
}
