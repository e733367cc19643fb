/** Connects what a seeder does for shelved snapshots: their pins on compute hosts, and the count of the ready ones. */
import type { ImageKey, PeerId } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { createReadiness, isShelvedName, ShelvedCopies } from '@quarry/pins';
import type { Readiness, RequestPins } from '@quarry/pins';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import type { WatchTable } from '@quarry/seeder';
import { machineOf } from '@quarry/tracker';
import type { PinLimits } from '../config/pins-section.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base, Disk } from './open-disk.ts';

interface ShelvedParts extends Base, Disk, Cluster {
  readonly requestPins: RequestPins;
  readonly pinLimits: PinLimits;
  readonly glance: GlanceOrigin | undefined;
}

export interface Shelved {
  /** Begins the work. `watched` has the images of the origin. */
  start(watched: Pick<WatchTable, 'images' | 'find'>): void;
  /** See `ShelvedCopies.pinOffered`. */
  pinOffered(host: PeerId, key: ImageKey, options: Abortable): Promise<void>;
  /** Undefined on a node, and while the first count runs. Never rejects. */
  readiness(): Promise<Readiness | undefined>;
}

export function connectShelved(parts: ShelvedParts, lifecycle: Lifecycle): Shelved {
  const { self, swarm, glance, metrics } = parts;
  const nodes = () => swarm.members().filter(({ role }) => role === 'node');
  let copies: ShelvedCopies | undefined;
  let readiness: Shelved['readiness'] = async () => undefined;
  metrics.onScrape(async () => {
    const counted = await readiness();
    if (!counted) return;
    metrics.set('quarry_shelved_snapshots', counted.snapshots);
    metrics.set('quarry_shelved_ready_snapshots', counted.readySnapshots);
    metrics.set('quarry_shelved_store_bytes', counted.storeBytes);
  });
  return {
    start(watched) {
      readiness = createReadiness(
        {
          ...parts,
          holdings: swarm.holdings,
          snapshots: () => watched.images().filter(({ name, content }) => isShelvedName(name) && content !== ''),
          nodes: () => nodes().map(({ peer }) => peer),
        },
        lifecycle,
      );
      if (!glance) return;
      copies = new ShelvedCopies({
        ...parts,
        hosts: () => nodes().map((member) => ({ peer: member.peer, zone: member.zone, machine: machineOf(member) })),
        nameOf: (image) => watched.find(image)?.name,
        isResponsible: (image) => swarm.seedersFor(image)[0] === self.peer,
        isDeleted: async (image, options) => (await glance.presenceOf(image, options)).kind === 'deleted',
        wantedCopies: () => parts.pinLimits.shelvedCopies,
      });
      const running = copies.run(lifecycle);
      lifecycle.onClose('the copies of shelved snapshots', () => running);
    },
    pinOffered: async (host, key, options) => await copies?.pinOffered(host, key, options),
    readiness: () => readiness(),
  };
}
