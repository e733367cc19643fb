/**
 * Opens the parts in `images/`.
 *   openstack-files   keeps the files of Glance and Nova out of the public domain
 *   image-lifecycle   finds and deletes images
 *   leases            deletes the private images that no seeder renews
 *   offers            offers the images that this node has cut to the seeders
 *   retired-packs     decides how long a seeder knows the packs of a deleted public image
 *   store-budget      evicts images when the store is too large
 *   image-names, image-demand, list-images, purge-images: what operators see and command
 */
import { isOfImage } from '@quarry/content';
import type { ImageRecord, ImageRef, Origin } from '@quarry/content';
import { limitedOrigin, type FoundManifest } from '@quarry/download';
import { groupByPeer } from '@quarry/network';
import type { Lifecycle, AbortOptions } from '@quarry/runtime';
import type { RunningOriginReads } from '@quarry/seeder/signing';
import { explainConnection } from '../cluster/explain-connection.ts';
import { createTokenCheck } from '../images/check-tokens.ts';
import { openImageDemand } from '../images/image-demand.ts';
import { createImageLifecycle } from '../images/image-lifecycle.ts';
import { createImageNames, openImageLabels } from '../images/image-names.ts';
import { withoutOpenStackFiles, withoutViewNames } from '../images/openstack-files.ts';
import { createRetiredPacks } from '../images/retired-packs.ts';
import { createSkippedItems } from '../images/skipped-items.ts';
import { createStoreBudget, readDiskRoom } from '../images/store-budget.ts';
import type { DiskRoom } from '../images/store-budget.ts';
import { createKeyRecorder } from '../operator/host-events.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import { openOrigin, seedSources } from './image-sources.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';
import { createPeerCheck, openSeeder } from './open-seeder.ts';
import { connectLeases } from './connect-leases.ts';
import { connectPins } from './connect-pins.ts';
import { connectShelved } from './connect-shelved.ts';

/**
 * What this node knows of images and does with them: their origin, names and requests, and which it keeps for others.
 */
export type Images = Awaited<ReturnType<typeof openImages>>;

export async function openImages(
  deps: Base & Disk & Cluster & { readonly operator: OperatorState },
  lifecycle: Lifecycle,
) {
  const { config, self, swarm, logger } = deps;
  const { origin: opened, glance, token } = openOrigin(config.origin, lifecycle);
  /** Every origin of the daemon passes here. Without Glance, all its images are public. */
  const guard = (source: Origin): Origin => withoutViewNames(glance ? source : withoutOpenStackFiles(source));
  const origin = opened && limitedOrigin(guard(opened), swarm);
  const skipped = createSkippedItems((item, place) =>
    logger.warn('skipped a file or image that cannot be used', { ...item, place }),
  );
  const readRoom = (): Promise<DiskRoom> => readDiskRoom(deps.storeDirectory);
  const giveWay = (allowedBytes: number): Promise<void> => pinning.pins.giveWay(allowedBytes);
  const storeBudget = createStoreBudget({ ...deps, readRoom, giveWay }, config.cache);
  lifecycle.onClose('the cache budget', () => storeBudget.close());
  /** Evicts images after a download. Never rejects. */
  const stayWithinBudget = (): Promise<void> =>
    storeBudget.keep().catch((error: unknown) => logger.error('eviction failed', { error }));
  const freeBytes = (otherBytes?: number): Promise<number> => storeBudget.freeBytes(otherBytes);
  const restored = (): readonly FoundManifest[] => seeder?.restorer.restored() ?? [];
  const labels = await openImageLabels(deps, lifecycle);
  const nameOf = (image: ImageRef): string => labels.of(image).name;
  const recordKey = createKeyRecorder({ ...deps, self: self.peer, audit: deps.operator.audit, nameOf });
  const forget = (image: ImageRef): Promise<unknown> => images.forget(image, 'purged');
  const pinning = await connectPins({ ...deps, freeBytes, restored, recordKey, forget }, lifecycle);
  const { pins } = pinning;
  const isSeeder = self.role === 'seeder';
  const findObsolete = isSeeder ? createRetiredPacks(deps) : undefined;
  const images = createImageLifecycle({ ...deps, pins, glance: isSeeder ? glance : undefined, findObsolete });
  lifecycle.onClose('the regular check of images', () => images.close());
  const leases = await connectLeases({ ...deps, images }, lifecycle);
  const originReads: RunningOriginReads = new Set();
  const hasPeers = createPeerCheck(deps);
  const seederDeps = { ...deps, hasPeers, images, labels, freeBytes, originReads };
  const seeder = isSeeder ? await openSeeder(seederDeps, lifecycle) : undefined;
  const demand = await openImageDemand(deps, lifecycle);

  swarm.handle({
    ...(isSeeder && glance && { mayDownload: createTokenCheck(deps, lifecycle) }),
    onSecret: recordKey,
    async findOwnTokens() {
      // The origin needs the same token, and reports why there is none.
      return glance && { authToken: await token?.().catch(() => undefined) };
    },
    onTombstoned(ref, key, publishers, { isPurge }) {
      const isMeant = (record: ImageRecord): boolean =>
        isOfImage(key)(record) && publishers.some((other) => Buffer.compare(other, record.publisher) === 0);
      images
        .forget(ref, isPurge ? 'purged' : 'deleted', isMeant)
        .catch((error: unknown) => logger.error('could not delete an image', { image: ref, error }));
    },
  });

  return {
    ...pinning,
    shelved: connectShelved({ ...deps, ...pinning, glance, viewMaker: seeder?.viewMaker }, lifecycle),
    origin,
    originReads,
    glance,
    skipped,
    hasPeers,
    storeBudget,
    stayWithinBudget,
    images,
    leases,
    labels,
    // The parts of a seeder are undefined on a node.
    signing: seeder?.signing,
    seeding: seeder?.seeding,
    viewMaker: seeder?.viewMaker,
    demand,
    names: createImageNames({ ...deps, labels }),
    /** Called when an image is requested on this host. */
    noteRequested: (ref: ImageRef): void => demand.note(ref),
    seedSources: (what: readonly string[], { signal }: AbortOptions) =>
      seedSources(what, origin, { lifecycle, signal, skipped, guard }),
    expectsPeers: config.network.bootstrap.length > 0,
    ...explainIsolation(deps),
    reads: swarm,
    originLimit: () => swarm.originLimit(),
    hasRoom: async (imageBytes: number) => !deps.isStoreFailing() && storeBudget.hasRoom(imageBytes),
    peers: () => swarm.members().length,
  };
}

/** Why this host has no peers. */
function explainIsolation({ network, config }: Base & Cluster) {
  return {
    whyAlone(): string | undefined {
      const [problem] = [...network.unreachable()].map((failed) => explainConnection(...failed));
      return problem && `${problem.message}. ${problem.advice}`;
    },
    isRefused(): boolean {
      const failed = [...network.unreachable().values()];
      const isAll = failed.length > 0 && failed.length >= groupByPeer(config.network.bootstrap).length;
      return isAll && failed.every(({ code }) => code === 'SWARM_REFUSED');
    },
  };
}
