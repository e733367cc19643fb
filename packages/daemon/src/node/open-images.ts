/**
 * Opens the components in `images/`:
 *   openstack-files   keeps Glance and Nova files out of the public dedup scope
 *   image-lifecycle   looks up and deletes images
 *   leases            deletes private images whose lease no seeder renews, and those that are no longer public
 *   offers            offers the images that this node has chunked to the seeders
 *   retired-packs     decides how long a seeder retains the pack descriptors of a deleted public image
 *   public-history    remembers on a seeder which retired images were public
 *   purges            applies the operators' cluster-wide purges
 *   cache-budget      evicts images when the cache is too large
 *   image-names, image-demand, list-images, purge-images: support operator commands
 */
import { isOfImage, publicScope } from '@quarry/content';
import type { ImageRecord, ImageRef, Origin } from '@quarry/content';
import { limitedOrigin, type FoundManifest } from '@quarry/download';
import { groupByPeer } from '@quarry/network';
import type { Lifecycle, AbortOptions } from '@quarry/runtime';
import type { GlanceOrigin } from '@quarry/origin';
import type { RunningOriginReads } from '@quarry/seeder/signing';
import { explainConnection } from '../cluster/explain-connection.ts';
import { createTokenCheck } from '../images/check-tokens.ts';
import { openImageDemand } from '../images/image-demand.ts';
import { createImageLifecycle, type ImageLifecycle, type ImageLifecycleDeps } from '../images/image-lifecycle.ts';
import { createImageNames, openImageLabels } from '../images/image-names.ts';
import { withoutOpenStackFiles, withoutRawImageNames } from '../images/openstack-files.ts';
import { servePublicHistory } from '../images/public-history.ts';
import { createPurges } from '../images/purges.ts';
import { createRetiredPacks } from '../images/retired-packs.ts';
import { createSkippedItems } from '../images/skipped-items.ts';
import { createCacheBudget, readDiskSpace } from '../images/cache-budget.ts';
import type { DiskSpace } from '../images/cache-budget.ts';
import { withBaseImageKeys } from '../operator/base-image-keys.ts';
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
 * This node's image services: the origin, image names, request counts, and the images that it retains for other hosts.
 */
export type Images = Awaited<ReturnType<typeof openImages>>;

interface ImageParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly operator: OperatorState;
  readonly cluster: Cluster;
}

export async function openImages({ base, disk, operator, cluster }: ImageParts, lifecycle: Lifecycle) {
  const { config, clock, logger } = base;
  const { self } = disk;
  const { swarm, hostList } = cluster;
  const sources = openSources(base, cluster, lifecycle);
  const { glance, token } = sources;
  const readCapacity = (): Promise<DiskSpace> => readDiskSpace(disk.cacheDirectory);
  const makeSpace = (allowedBytes: number): Promise<void> => pinning.pins.makeSpace(allowedBytes);
  const cacheBudget = createCacheBudget(
    { ...base, cache: disk.cache, cacheLoss: disk.cacheLoss, metrics: cluster.metrics, readCapacity, makeSpace },
    { ...config.cache, minFreeBytes: disk.reserveBytes },
  );
  lifecycle.onClose('the cache budget', () => cacheBudget.close());
  /** Enforces the cache budget after a download, or before another program writes `neededBytes`. Never rejects. */
  const stayWithinBudget = (neededBytes?: number): Promise<void> =>
    cacheBudget.keep(neededBytes).catch((error: unknown) => logger.error('eviction failed', { error }));
  const freeBytes = (otherBytes?: number): Promise<number> => cacheBudget.freeBytes(otherBytes);
  // A seeder reserves space for the images that it signs, and must not evict any before it has restored them.
  const reserveCache = self.role === 'seeder' ? undefined : cacheBudget.reserve;
  const restored = (): readonly FoundManifest[] => seeder?.restorer.restored() ?? [];
  const labels = await openImageLabels(base, lifecycle);
  const nameOf = (image: ImageRef): string => labels.of(image).name;
  const recordKey = withBaseImageKeys(
    createKeyRecorder({ clock, hostList, self: self.peer, audit: operator.audit, nameOf }),
    disk.catalog,
    lifecycle,
  );
  const forget = (image: ImageRef): Promise<unknown> => imageLifecycle.forget(image, 'purged');
  const pinning = await connectPins(
    { base, disk, operator, cluster, freeBytes, reserveCache, restored, recordKey, forget },
    lifecycle,
  );
  const { pins, requestPins, pinLimits } = pinning;
  const isSeeder = self.role === 'seeder';
  const imageLifecycle = await openImageLifecycle({ base, disk, cluster }, { pins, glance }, lifecycle);
  const leases = await connectLeases({ base, disk, cluster, imageLifecycle }, lifecycle);
  const purges = createPurges(operator.settings);
  const originReads: RunningOriginReads = new Set();
  const hasPeers = createPeerCheck({ base, disk, cluster });
  const seederDeps = { base, disk, cluster, hasPeers, imageLifecycle, labels, freeBytes, originReads };
  const seeder = isSeeder ? await openSeeder(seederDeps, lifecycle) : undefined;
  const demand = await openImageDemand(
    { ...base, self, swarm, hostList, memberReports: cluster.memberReports },
    lifecycle,
  );
  const shelved = await connectShelved(
    { base, disk, operator, cluster, requestPins, pinLimits, glance, rawImageBuilder: seeder?.rawImageBuilder },
    lifecycle,
  );

  swarm.handle({
    ...(isSeeder && glance && { mayDownload: createTokenCheck({ ...base, glance }, lifecycle) }),
    async onSecret(peer, image, reason) {
      if (reason === 'token') shelved.noteDownload(peer, image);
      await recordKey(peer, image, reason);
    },
    isPurged: purges.covers,
    async findOwnTokens() {
      // Ignore the error, because the origin needs the same token and reports why it is unavailable.
      return glance && { authToken: await token?.().catch(() => undefined) };
    },
    onTombstoned(ref, key, publishers, { isPurge, isPublicOnly }) {
      const isCovered = (record: ImageRecord): boolean =>
        isOfImage(key)(record) &&
        isFromOneOf(publishers, record) &&
        (!isPublicOnly || record.dedupScope === publicScope);
      imageLifecycle
        .forget(ref, isPurge ? 'purged' : 'deleted', isCovered)
        .catch((error: unknown) => logger.error('cannot delete an image', { image: ref, error }));
    },
  });

  const downloadDeps = {
    ...cluster.fileDeps,
    reserveCache,
    reads: swarm,
    originLimit: () => swarm.originLimit(),
    hasSpace: async (imageBytes: number) => !disk.isCacheFailing() && cacheBudget.hasSpace(imageBytes),
  };
  return {
    ...pinning,
    shelved,
    ...sources,
    originReads,
    hasPeers,
    cacheBudget,
    stayWithinBudget,
    imageLifecycle,
    leases,
    purges,
    labels,
    // The seeder components are undefined on a node.
    signing: seeder?.signing,
    seeding: seeder?.seeding,
    rawImageBuilder: seeder?.rawImageBuilder,
    demand,
    names: createImageNames({
      ...base,
      catalog: disk.catalog,
      swarm,
      memberReports: cluster.memberReports,
      trustsPeer: cluster.trustsPeer,
      labels,
    }),
    /** Called when an image is requested on this host. */
    noteRequested: (ref: ImageRef): void => demand.note(ref),
    expectsPeers: config.network.bootstrap.length > 0,
    ...explainIsolation(cluster, base),
    /** The dependencies of `createDownload`: those of an image file, plus the origin read limits. */
    downloadDeps,
    /** The dependencies for offering an image to the seeders and waiting for its signature. */
    offersDeps: { ...downloadDeps, signer: disk.signer, downloads: cluster.downloads, leases, cacheBudget },
    peers: () => swarm.members().length,
  };
}

async function openImageLifecycle(
  { base, disk, cluster }: Omit<ImageParts, 'operator'>,
  { pins, glance }: Pick<ImageLifecycleDeps, 'pins'> & { readonly glance: GlanceOrigin | undefined },
  lifecycle: Lifecycle,
): Promise<ImageLifecycle> {
  const { config, clock, logger } = base;
  const { cache, catalog, hasLostRecords } = disk;
  const { swarm, network, trust, metrics } = cluster;
  const historyDeps = {
    clock,
    logger,
    network,
    trust,
    catalog,
    cache,
    glance,
    dataDirectory: config.node.dataDirectory,
  };
  const isSeeder = disk.self.role === 'seeder';
  const imageLifecycle = createImageLifecycle({
    clock,
    logger,
    cache,
    catalog,
    hasLostRecords,
    swarm,
    trust,
    metrics,
    pins,
    glance: isSeeder ? glance : undefined,
    findObsolete: isSeeder ? createRetiredPacks({ clock, swarm }) : undefined,
    history: isSeeder ? await servePublicHistory(historyDeps, lifecycle) : undefined,
  });
  lifecycle.onClose('the sweep for orphaned chunks', () => imageLifecycle.close());
  return imageLifecycle;
}

/** Opens the rate-limited origin, and provides access to the files specified in `quarry seed`. */
function openSources({ config, clock, logger }: Base, { swarm }: Cluster, lifecycle: Lifecycle) {
  const { origin: opened, glance, token } = openOrigin(config.origin, clock, lifecycle);
  /** Applied to every origin that the daemon opens. All images from an origin other than Glance are public. */
  const guard = (source: Origin): Origin => withoutRawImageNames(glance ? source : withoutOpenStackFiles(source));
  const origin = opened && limitedOrigin(guard(opened), swarm);
  const skipped = createSkippedItems((item, place) =>
    logger.warn('skipped an unusable file or image', { ...item, place }),
  );
  return {
    origin,
    glance,
    token,
    skipped,
    seedSources: (what: readonly string[], { signal }: AbortOptions) =>
      seedSources(what, origin, { lifecycle, signal, skipped, guard }),
  };
}

function isFromOneOf(publishers: readonly Uint8Array[], { publisher }: ImageRecord): boolean {
  return publishers.some((other) => Buffer.compare(other, publisher) === 0);
}

/** Explains why this host has no peers. */
function explainIsolation({ network }: Cluster, { config }: Base) {
  return {
    isolationReason: (): string | undefined => {
      const [problem] = [...network.unreachable()].map((failed) => explainConnection(...failed));
      return problem && `${problem.message}. ${problem.advice}`;
    },
    isRefused: (): boolean => {
      const failed = [...network.unreachable().values()];
      const isAll = failed.length > 0 && failed.length >= groupByPeer(config.network.bootstrap).length;
      return isAll && failed.every(({ code }) => code === 'SWARM_REFUSED');
    },
  };
}
