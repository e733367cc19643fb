/** Wires the image leases to this daemon's seeders, downloads and data directory. */
import { join } from 'node:path';
import { moveToFront, readSaved, replaceFile } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import { leaseStateSchema } from '../images/decide-leases.ts';
import { Leases, type LeasesDeps } from '../images/leases.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';

interface LeaseParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly cluster: Cluster;
  readonly imageLifecycle: LeasesDeps['images'];
}

/** Background downloads can wait indefinitely for a source, so they must not prevent an image's deletion. */
const BACKGROUND_VIAS: readonly string[] = ['prefetch', 'lazy', 'seed'];

export async function connectLeases(parts: LeaseParts, lifecycle: Lifecycle): Promise<Leases> {
  const { base, disk, cluster } = parts;
  const { config, logger } = base;
  const { self } = disk;
  const { swarm, downloads } = cluster;
  const path = join(config.node.dataDirectory, 'leases.json');
  const saved = await readSaved(path, fromJson(leaseStateSchema), (details) =>
    logger.warn('the saved private image leases were corrupt; all leases start over', details),
  );
  const deps: LeasesDeps = {
    ...base,
    catalog: disk.catalog,
    isCacheFailing: disk.isCacheFailing,
    trust: cluster.trust,
    network: cluster.network,
    images: parts.imageLifecycle,
    seeders() {
      const others = moveToFront(swarm.services.knownSeeders(), ({ peer }) => peer === swarm.tracker()?.peer);
      return self.role === 'seeder' ? [{ peer: self.peer, addresses: [] }, ...others] : others;
    },
    isInUse: (ref) => downloads.running().some(({ image, via }) => image === ref && !BACKGROUND_VIAS.includes(via)),
    save: (state) =>
      replaceFile(path, `${JSON.stringify(state)}\n`).catch((error: unknown) =>
        logger.warn('cannot save a state file', { path, error }),
      ),
  };
  const leases = new Leases(deps, saved, lifecycle);
  lifecycle.onClose('the private image leases', () => leases.settled());
  swarm.handle({
    onTrustedTracker: () => leases.renewNow(),
    // A seeder cannot withhold anything until its first poll, because every download would go to the store.
    isWithheld: (record) => self.role !== 'seeder' && leases.isUnconfirmed(record),
  });
  return leases;
}
