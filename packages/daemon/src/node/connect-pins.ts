/** Wires the `pins` package to this daemon's cache, host list, limits and metrics. */
import { imageOfRawImage, verifyImageRecord } from '@quarry/content';
import type { ImageRecord, ImageRef, PeerId } from '@quarry/content';
import { isTrusted } from '@quarry/download';
import type { FoundManifest, ReserveCache } from '@quarry/download';
import { openBaseFile } from '@quarry/nova/host';
import { createLazyPins, openPins, pinOwners } from '@quarry/pins';
import type { Lifecycle } from '@quarry/runtime';
import { novaSectionOf } from '../config/nova-section.ts';
import { MAX_PINNED_FRACTION, pinLimitsOf } from '../config/pins-section.ts';
import type { RecordKey } from '../operator/host-events.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';

interface PinParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly operator: OperatorState;
  readonly cluster: Cluster;
  /** Deletes an image from this host. */
  readonly forget: (image: ImageRef) => Promise<unknown>;
  readonly recordKey: RecordKey;
  readonly freeBytes: () => Promise<number>;
  readonly reserveCache: ReserveCache | undefined;
  readonly restored: () => readonly FoundManifest[];
}

const MAX_NAMES = 5;

export async function connectPins(parts: PinParts, lifecycle: Lifecycle) {
  const { base, disk, operator, cluster } = parts;
  const { warnings } = base;
  const { self, cache } = disk;
  const nova = novaSectionOf(base.config);
  const { swarm, metrics } = cluster;
  const isSeeder = self.role === 'seeder';
  /** A mutable copy, which is updated when the configuration is reloaded. */
  const pinLimits = { ...pinLimitsOf(base.config) };
  const otherSeeders = (): PeerId[] => swarm.members().flatMap(({ role, peer }) => (role === 'seeder' ? peer : []));
  const { pins, requestPins } = await openPins(
    {
      ...cluster.fileDeps,
      reserveCache: parts.reserveCache,
      linkBytesPerSecond: cluster.linkBytesPerSecond,
      hasLostRecords: disk.hasLostRecords,
      downloads: cluster.downloads,
      network: cluster.network,
      hostList: cluster.hostList,
      restored: parts.restored,
      recordKey: parts.recordKey,
      isSeeder,
      isDraining: () => operator.summary().isDraining,
      trustsPeer: (peer) => peer === self.peer || cluster.trustsPeer(peer),
      isExpelled: operator.isExpelled,
      findMember: (peer) => swarm.services.client.members().get(peer),
      isSigned: (record) => isTrusted(cluster.trust, record) && hasValidSignature(record),
      hasTombstone: (record) => swarm.hasTombstone(record),
      async readSpace() {
        const allowedBytes = cache.usage().cachedBytes + (await parts.freeBytes());
        const maxWithBasesBytes = MAX_PINNED_FRACTION * allowedBytes;
        return { maxWithBasesBytes, maxPinnedBytes: Math.min(pinLimits.maxBytes, maxWithBasesBytes) };
      },
      openBaseFile: (image) => openBaseFile(nova.instancesPath, image),
      async deleteImage(image) {
        if (!cluster.downloads.running().some((download) => download.image === image)) await parts.forget(image);
      },
      onOutlived: (outlived) => warnings.set('lazy-pins', describeOutlived(outlived, cluster.hostNames())),
    },
    lifecycle,
  );
  metrics.onScrape(() => {
    const all = pins.list();
    for (const owner of pinOwners) {
      const own = all.filter((pin) => pin.owner === owner);
      metrics.set('quarry_pins', own.length, { owner });
      metrics.set('quarry_incomplete_pins', own.filter(({ state }) => state !== 'complete').length, { owner });
    }
  });
  return {
    pins,
    requestPins,
    pinLimits,
    /**
     * Asks the seeders to retain a lazy file's raw image. A seeder that runs on a compute host also sends the request
     * to itself.
     */
    pinLazyRawImage: createLazyPins(
      {
        ...base,
        requestPins,
        seeders: () => (isSeeder ? [self.peer, ...otherSeeders()] : otherSeeders()),
        reportNoSource: (record) => swarm.reportNoSource(record),
      },
      lifecycle,
    ),
  };
}

function hasValidSignature(record: ImageRecord): boolean {
  try {
    verifyImageRecord(record);
    return true;
  } catch {
    return false; // the caller refuses the pin and reports the reason
  }
}

/** Returns the warning for a seeder whose pins retain deleted images, or undefined if there are no such pins. */
export function describeOutlived(
  pins: readonly { readonly image: ImageRef; readonly requester: string }[],
  names: ReadonlyMap<string, string>,
): string | undefined {
  if (pins.length === 0) return undefined;
  const list = (items: readonly (string | undefined)[]): string => {
    const unique = [...new Set(items)];
    const more = unique.length > MAX_NAMES ? ` and ${unique.length - MAX_NAMES} more` : '';
    return unique.slice(0, MAX_NAMES).join(', ') + more;
  };
  const images = list(pins.map(({ image }) => imageOfRawImage(image)));
  const hosts = list(pins.map(({ requester }) => names.get(requester) ?? requester));
  return `this seeder still caches data from deleted images (${images}), because lazy base files on ${hosts} are incomplete. Run "quarry status" on those hosts`;
}
