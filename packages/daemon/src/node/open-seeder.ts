/** Connects the parts of the package `seeder` that every seeder has: signing, guest views and `quarry seed`. */
import { rm } from 'node:fs/promises';
import { resolve } from 'node:path';
import { parseAddress, peerOfAddress } from '@quarry/network';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { adoptView, createSeeding, createSigning, openRestorer, withHosts } from '@quarry/seeder/signing';
import { openViewMaker, type ViewMaker, type ViewMakerDeps } from '@quarry/seeder/views';
import { QEMU_IMG_TOPIC } from '../common/warnings.ts';
import type { ImageLifecycle } from '../images/image-lifecycle.ts';
import type { ImageLabels } from '../images/image-names.ts';
import { openDirectory } from './image-sources.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';

interface SeederDeps extends Pick<Parameters<typeof createSigning>[0], 'originReads' | 'hasPeers'> {
  readonly base: Base;
  readonly disk: Disk;
  readonly cluster: Cluster;
  readonly imageLifecycle: ImageLifecycle;
  readonly labels: ImageLabels;
  readonly freeBytes: ViewMakerDeps['freeBytes'];
}

/** Time after its start for which a seeder waits for the other seeders, so that it can adopt their manifests. */
const MEET_MS = 5000;
const POLL_MS = 50;

export async function openSeeder(deps: SeederDeps, lifecycle: Lifecycle) {
  const { base, disk, cluster } = deps;
  const restorer = openRestorer(adoptDepsOf(deps), lifecycle);
  cluster.swarm.handle({ onNoSource: restorer.onNoSource });
  const viewMaker = await openViews(deps, lifecycle);
  const signing = createSigning({
    ...adoptDepsOf(deps),
    metrics: cluster.metrics,
    originReads: deps.originReads,
    viewMaker,
  });
  return {
    restorer,
    viewMaker,
    signing,
    seeding: createSeeding({
      ...base,
      cache: disk.cache,
      catalog: disk.catalog,
      metrics: cluster.metrics,
      labels: deps.labels,
      viewMaker,
      signing,
    }),
  };
}

/** What a seeder needs to take the manifest of another one. */
function adoptDepsOf({ disk, cluster, hasPeers }: SeederDeps) {
  return { ...cluster.fileDeps, signer: disk.signer, downloads: cluster.downloads, hasPeers };
}

/** See `AdoptDeps.hasPeers`. */
export function createPeerCheck({ base, disk, cluster }: Pick<SeederDeps, 'base' | 'disk' | 'cluster'>) {
  const { config, clock } = base;
  const { self } = disk;
  const { swarm } = cluster;
  const isMember = (other: string): boolean => swarm.members().some(({ peer }) => peer === other);
  const named = config.network.bootstrap.flatMap((address) => peerOfAddress(parseAddress(address)) ?? []);
  const hasMetAll = (): boolean => {
    const seeders = [...named, ...swarm.services.knownSeeders().map(({ peer }) => peer)];
    return seeders.every((peer) => peer === self.peer || isMember(peer));
  };
  let untilMs: number | undefined;
  return async ({ signal }: Abortable): Promise<boolean> => {
    untilMs ??= clock.now() + MEET_MS;
    while (clock.now() < untilMs && !hasMetAll()) await clock.sleep(POLL_MS, { signal });
    return swarm.members().length > 0;
  };
}

/** Undefined on a seeder that makes no guest views. */
async function openViews(deps: SeederDeps, lifecycle: Lifecycle): Promise<ViewMaker | undefined> {
  const { base, disk, cluster } = deps;
  const { config } = base;
  const directory = resolve(config.node.dataDirectory, 'converting');
  await rm(directory, { recursive: true, force: true }); // a crash leaves it
  if (!config.seeder.rawImages) return undefined;
  const { originReads } = deps;
  return openViewMaker(
    {
      ...base,
      compute: disk.compute,
      cache: disk.cache,
      catalog: disk.catalog,
      signer: disk.signer,
      freeBytes: deps.freeBytes,
      directory,
      openDirectory,
      forget: (view, which) => deps.imageLifecycle.forget(view, 'swept', which),
      adoptView: (view, options) => adoptView(adoptDepsOf(deps), view, options),
      withHosts: (domain, options) =>
        withHosts({ clock: base.clock, cache: disk.cache, swarm: cluster.swarm }, domain, options),
      warnOfQemuImg: (message) => base.warnings.set(QEMU_IMG_TOPIC, message),
      arrivingBytes: () => originReads.values().reduce((sum, read) => sum + read.totalBytes - read.doneBytes, 0),
    },
    lifecycle,
  );
}
