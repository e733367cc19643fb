/**
 * Opens the parts in `images/`.
 *   seed-images       reads images from an origin into the store
 *   openstack-files   keeps the files of Glance and Nova out of the public domain
 *   fetch-to-file     downloads an image into a file
 *   raw-files         downloads a guest view into a file that is the only copy of its chunks
 *   image-lifecycle   gives copies to other nodes (`choose-targets`), and deletes images
 *   image-reports     reports the images of this host to the seeders, whose `deletion-check` compares them with Glance
 *   replicas          images that this node keeps because a peer asked for it
 *   sealed-files      manifests of private images that this node keeps for peers, and cannot read
 *   seeder-refs       asks the seeders to keep guest views for lazy files (`kept-views`)
 *   public-list       the images that clients without a token may read
 *   store-budget      evicts images when the store is too large
 *   image-names, image-demand, list-images, purge-images: what operators see and command
 */
import { rm } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { join, resolve } from 'node:path';
import {
  isOfImage,
  chooseEncoding,
  domain,
  publicDomain,
  TYPICAL_RATIO,
  TYPICAL_SPEEDS,
  UNKNOWN_LINK_BYTES_PER_SECOND,
} from '@quarry/content';
import type { EncodingChoice, ImageRecord, ImageRef, Origin } from '@quarry/content';
import { formatRate } from '@quarry/runtime';
import { fetchImage, limitedOrigin } from '@quarry/download';
import { groupByPeer } from '@quarry/network';
import type { Lifecycle, AbortOptions } from '@quarry/runtime';
import { explainConnection } from '../cluster/explain-connection.ts';
import { openDeletionCheck } from '../images/deletion-check.ts';
import { createReplicas } from '../images/replicas.ts';
import { openImageDemand } from '../images/image-demand.ts';
import { createImageLifecycle } from '../images/image-lifecycle.ts';
import { createImageNames, openImageLabels } from '../images/image-names.ts';
import { createImageReports } from '../images/image-reports.ts';
import { withoutOpenStackFiles, withoutViewNames } from '../images/openstack-files.ts';
import { createPublicList } from '../images/public-list.ts';
import { createRawFiles } from '../images/raw-files.ts';
import { openSealedFiles } from '../images/sealed-files.ts';
import type { RunningOriginReads, SeededImages } from '../images/seed-images.ts';
import { createSkippedItems } from '../images/skipped-items.ts';
import { createStoreBudget, readDiskRoom } from '../images/store-budget.ts';
import type { DiskRoom } from '../images/store-budget.ts';
import { QEMU_IMG_TOPIC } from '../common/warnings.ts';
import type { ViewMaker, ViewMakerDeps } from '@quarry/seeder/views';
import type { OperatorState } from '../operator/operator-state.ts';
import { createGlanceCheck, openDirectory, openOrigin, seedSources } from './image-sources.ts';
import type { Cluster } from './open-cluster.ts';
import type { Base, Disk } from './open-disk.ts';
import { openGuestViews } from './open-guest-views.ts';

/** Maximum size of the sealed parts that this node keeps for others: about a thousandth of the images. */
const MAX_SEALED_BYTES = 2 ** 30;
const DRAINING = { kind: 'refused', reason: 'this host takes no new images' } as const;

/**
 * What this node knows of images and does with them: their origin, names and requests, and which it keeps for others.
 */
export type Images = Awaited<ReturnType<typeof openImages>>;

export async function openImages(
  deps: Base & Disk & Cluster & { readonly operator: OperatorState },
  lifecycle: Lifecycle,
) {
  const { config, self, swarm, history, operator, logger } = deps;
  const { origin: opened, glance } = openOrigin(config.origin, lifecycle);
  /** Every origin of the daemon passes here. Without Glance, all its images get the domain of the configuration. */
  const guard = (source: Origin): Origin =>
    withoutViewNames(!glance && config.origin.domain === publicDomain ? withoutOpenStackFiles(source) : source);
  const origin = opened && limitedOrigin(guard(opened), swarm);
  const skipped = createSkippedItems((item, place) =>
    logger.warn('skipped a file or image that cannot be used', { ...item, place }),
  );
  const encoding = selectEncoding(deps);
  const readRoom = (): Promise<DiskRoom> => readDiskRoom(deps.storeDirectory);
  const storeBudget = createStoreBudget({ ...deps, readRoom }, config.store);
  lifecycle.onClose('the store budget', () => storeBudget.close());
  /** Evicts images after a download. Never rejects. */
  const stayWithinBudget = (): Promise<void> =>
    storeBudget.keep().catch((error: unknown) => logger.error('eviction failed', { error }));
  const peerReplicas = createReplicas(
    {
      ...deps,
      isSeeder: self.role === 'seeder',
      freeBytes: () => storeBudget.freeBytes(),
      encoding,
      stayWithinBudget,
      fetchLog: history,
    },
    { maxBytes: config.images.heldMaxBytes },
  );
  lifecycle.onClose('images that are held for others', () => peerReplicas.close());
  const deletionCheck =
    self.role === 'seeder' && glance
      ? await openDeletionCheck({ ...deps, glance }, join(config.node.dataDirectory, 'deleted.json'), lifecycle)
      : undefined;
  const fetchMissing = async (record: ImageRecord, options: AbortOptions): Promise<unknown> => {
    try {
      return await fetchImage(deps, record, options);
    } finally {
      await stayWithinBudget();
    }
  };
  const images = createImageLifecycle(
    { ...deps, peerReplicas, fetchMissing, glance: deletionCheck && glance, deletionCheck },
    config.images,
  );
  lifecycle.onClose('images that are spread', () => images.close());
  const labels = await openImageLabels(deps, lifecycle);
  const freeBytes = (otherBytes?: number): Promise<number> => storeBudget.freeBytes(otherBytes);
  const originReads: RunningOriginReads = new Set();
  const seededImages: SeededImages = { references: new Set(), isComplete: false };
  const viewMaker = await openViews({ ...deps, encoding, images, freeBytes, originReads }, lifecycle);
  const demand = await openImageDemand(deps, lifecycle);
  const sealed = await openSealedFiles(deps, join(config.node.dataDirectory, 'sealed'), {
    maxBytes: MAX_SEALED_BYTES,
    keepMs: config.images.privateTtlMs,
  });
  const imageReports = createImageReports({ ...deps, sealed, deletionCheck }, lifecycle);
  swarm.handle({
    mayServe: self.role === 'seeder' && origin?.kind === 'glance' ? createGlanceCheck(origin) : async () => true,
    onReplicate: (request) => (operator.view().isDraining ? DRAINING : peerReplicas.replicate(request)),
    replicaState: (manifest) => peerReplicas.state(manifest),
    onRelease: (manifest, from) => peerReplicas.release(manifest, from),
    sealed,
    onReport: (report, from) => deletionCheck?.handle(report, from),
    onDoubted(ref) {
      if (config.trust.publishers.length === 0) images.doubt(ref);
    },
    onTombstoned(ref, key, publishers) {
      deletionCheck?.noteTombstone(key);
      const isMeant = (record: ImageRecord): boolean =>
        isOfImage(key)(record) && publishers.some((other) => Buffer.compare(other, record.publisher) === 0);
      images
        .forget(ref, 'deleted', isMeant)
        .catch((error: unknown) => logger.error('could not delete an image', { image: ref, error }));
    },
  });

  return {
    ...(await openGuestViews(deps, lifecycle)),
    origin,
    originReads,
    seededImages,
    findPublic: createPublicList({ ...deps, glance, seededImages }),
    glance,
    deletionCheck,
    imageReports,
    skipped,
    encoding,
    storeBudget,
    stayWithinBudget,
    rawFiles: createRawFiles(deps),
    images,
    peerReplicas,
    labels,
    viewMaker,
    demand,
    names: createImageNames({ ...deps, labels }),
    /** Called when an image is requested on this host. */
    noteRequested: (ref: ImageRef): void => {
      images.noteRequested(ref);
      demand.note(ref);
    },
    seedSources: (what: readonly string[], { signal }: AbortOptions) =>
      seedSources(what, origin, { lifecycle, signal, skipped, guard }),
    domain: domain(config.origin.domain),
    isInPlace: config.origin.inPlace,
    expectsPeers: config.network.bootstrap.length > 0,
    ...explainIsolation(deps),
    reads: swarm,
    originLimit: () => swarm.originLimit(),
    hasRoom: async (imageBytes: number) => !deps.isStoreFailing() && storeBudget.hasRoom(imageBytes),
    peers: () => swarm.members().length,
    fetchLog: history,
  };
}

/** Undefined on a host that makes no guest views. */
async function openViews(
  deps: Base &
    Omit<ViewMakerDeps, 'directory' | 'openDirectory' | 'forget' | 'warnOfQemuImg' | 'arrivingBytes'> & {
      readonly images: ReturnType<typeof createImageLifecycle>;
      readonly originReads: RunningOriginReads;
    },
  lifecycle: Lifecycle,
): Promise<ViewMaker | undefined> {
  const { config, role } = deps;
  if (role !== 'seeder') return undefined;
  const directory = resolve(config.node.dataDirectory, 'converting');
  await rm(directory, { recursive: true, force: true }); // a crash leaves it
  if (!config.seeder.guestViews) return undefined;
  const { openViewMaker } = await import('@quarry/seeder/views');
  const originReads: RunningOriginReads = config.origin.inPlace ? new Set() : deps.originReads; // they need no room
  return openViewMaker(
    {
      ...deps,
      directory,
      openDirectory,
      forget: (view, which) => deps.images.forget(view, 'swept', which),
      warnOfQemuImg: (message) => deps.warnings.set(QEMU_IMG_TOPIC, message),
      arrivingBytes: () => originReads.values().reduce((sum, read) => sum + read.totalBytes - read.doneBytes, 0),
    },
    lifecycle,
  );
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

/** Resolves `store.encoding = "auto"` by the link and the number of cores, and logs the choice. */
function selectEncoding({ config, linkBytesPerSecond: link, ...deps }: Base & Cluster): EncodingChoice {
  const { encoding: configured } = config.store;
  if (configured !== 'auto') {
    deps.logger.info('selected the compression of stored images', {
      encoding: configured,
      why: 'store.encoding is set',
    });
    return configured;
  }
  const linkBytesPerSecond = link ?? UNKNOWN_LINK_BYTES_PER_SECOND;
  const cores = availableParallelism();
  const { encoding, why } = chooseEncoding({ ...TYPICAL_SPEEDS, ratio: TYPICAL_RATIO, cores, linkBytesPerSecond });
  deps.logger.info('selected the compression of stored images', {
    encoding,
    why,
    link: `${formatRate(linkBytesPerSecond)}${link === undefined ? ', assumed: set network.linkBytesPerSecond' : ''}`,
    cores,
  });
  return encoding;
}
