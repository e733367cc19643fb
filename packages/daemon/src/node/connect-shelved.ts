/** Connects the pins of shelved snapshots: that of the shelving host, the further copies, and the seeder's count. */
import type { ImageRecord, ImageRef, PeerId } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { createReadiness, createShelvedCopies, isShelvedName } from '@quarry/pins';
import type { Readiness, RequestPins } from '@quarry/pins';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import type { WatchedImage } from '@quarry/seeder';
import { machineOf } from '@quarry/tracker';
import type { PinLimits } from '../config/pins-section.ts';
import type { ImageLabels } from '../images/image-names.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base, Disk } from './open-disk.ts';

interface ShelvedParts extends Base, Disk, Cluster {
  readonly requestPins: RequestPins;
  readonly pinLimits: PinLimits;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly glance: GlanceOrigin | undefined;
}

export interface Shelved {
  /** Begins the work. `images` are those of the origin. */
  start(images: () => readonly WatchedImage[]): void;
  noteOffer(host: PeerId): void;
  /** Pins an image that this host has uploaded, if it is the snapshot of a shelved instance. */
  readonly pinOwn: (record: ImageRecord, options: Abortable) => Promise<void>;
  /** Undefined on a node, and while the first count runs. Never rejects. */
  readiness(): Promise<Readiness | undefined>;
}

/** Maximum time for which an offer outlasts its signature, so that a crash does not lose the pin. */
const SAVE_MS = 3000;

export function connectShelved(parts: ShelvedParts, lifecycle: Lifecycle): Shelved {
  const { self, swarm, glance, metrics } = parts;
  const nodes = () => swarm.members().filter(({ role }) => role === 'node');
  const copies = createShelvedCopies({
    ...parts,
    hosts: () => nodes().map((member) => ({ peer: member.peer, zone: member.zone, machine: machineOf(member) })),
    isResponsible: (image: ImageRef) => swarm.seedersFor(image)[0] === self.peer,
    isDeleted: async (image, options) => (await glance?.presenceOf(image, options))?.kind === 'deleted',
    wantedCopies: () => parts.pinLimits.shelvedCopies,
  });
  let readiness: Shelved['readiness'] = async () => undefined;
  metrics.onScrape(async () => {
    const counted = await readiness();
    if (!counted) return;
    metrics.set('quarry_shelved_snapshots', counted.snapshots);
    metrics.set('quarry_shelved_ready_snapshots', counted.readySnapshots);
    metrics.set('quarry_shelved_store_bytes', counted.storeBytes);
  });
  return {
    start(images) {
      const snapshots = () => images().filter(({ name, content }) => isShelvedName(name) && content !== '');
      const holdings = swarm.holdings;
      readiness = createReadiness(
        { ...parts, snapshots, holdings, nodes: () => nodes().map(({ peer }) => peer) },
        lifecycle,
      );
      if (!glance) return;
      const running = copies.run(lifecycle);
      lifecycle.onClose('the copies of shelved snapshots', () => running);
    },
    async pinOwn(record, options) {
      if (!isShelvedName(parts.labels.of(record.ref).name) || parts.pinLimits.shelvedCopies === 0) return;
      const add = [{ owner: 'shelve', record, lifeMs: Infinity }] as const;
      const { pins } = await parts.requestPins(self.peer, { add, waitMs: SAVE_MS }, options);
      for (const { state, reason } of pins)
        if (state === 'refused') parts.logger.warn('cannot pin a shelved snapshot', { image: record.ref, reason });
    },
    noteOffer: (host) => copies.noteOffer(host),
    readiness: () => readiness(),
  };
}
