/** Connects the `nova` package to this daemon's settings, images and metrics. */
import { join, resolve } from 'node:path';
import process from 'node:process';
import type { ImageRef, Manifest } from '@quarry/content';
import { createBaseDirectory, novaLazyDirectory } from '@quarry/files/protocol';
import type { PreparedDisks } from '@quarry/gateway';
import { isAllPresent } from '@quarry/image';
import {
  checkBaseFiles,
  checkClones,
  checkDisks,
  createLinkService,
  createPreparer,
  watchRejections,
} from '@quarry/nova';
import { createBaseDigests, planMsFor, watchNovaUse, type NovaUse, type PreparerObserver } from '@quarry/nova';
import {
  checkPersistentCauses,
  checkRecentUnshelves,
  createUnshelveNotes,
  findPersistentCauses,
  type UnshelveNotes,
} from '@quarry/nova';
import { createDiskGuard, createNovaApi } from '@quarry/nova/host';
import type { Abortable } from '@quarry/runtime';
import { unlessPartitioned } from '../../cluster/unless-partitioned.ts';
import { writesNovaFiles } from '../../config/nova-section.ts';
import { findLocalManifest } from '../../images/list-images.ts';
import { askWasPublic } from '../../images/public-history.ts';
import type { Node } from '../../node/node.ts';
import { createPreparerSpace } from './preparer-space.ts';
import { reportSlowUnshelves } from './report-slow-unshelves.ts';
import type { metrics as novaMetrics, settings } from './settings-and-metrics.ts';

type NovaNode = Node<typeof settings, typeof novaMetrics>;

export async function connectNova(node: NovaNode): Promise<void> {
  const { base, disk, cluster, lazyFiles } = node;
  const { url } = node.settings;
  const instancesPath = resolve(node.settings.instancesPath);
  const { writer } = disk;
  // Register the link service even if lazy files are now disabled, because lazy files from an earlier run still need
  // it.
  lazyFiles.onComplete(novaLazyDirectory(instancesPath), createLinkService(writer, base.logger));
  const use = watchNovaUse(base.clock, instancesPath);
  const notes = createUnshelveNotes(base.clock);
  node.onClose(notes.close);
  const unplanned = reportSlowUnshelves({ ...base, downloads: cluster.downloads, metrics: node.metrics }, notes);
  const disks: PreparedDisks = writesNovaFiles(node.settings)
    ? await openPreparer(node, instancesPath, use, notes)
    : createDiskGuard(base.clock, { instancesPath, novaUrl: url, caFile: base.config.origin.caFile });
  if (base.config.gateway.glance !== '') node.addCheck('nova', () => use.check());
  node.prepareDisks({
    noteDownload(image, caller) {
      use.noteDownload(image);
      notes.noteDownload(image, caller);
    },
    noteMetadataRequest: (image, caller) => disks.noteMetadataRequest?.(image, caller),
    isPlaced: async (image, caller) => (await disks.isPlaced?.(image, caller)) ?? false,
    noteStandby: () => use.noteStandby(),
    noteNoHash: unplanned.noteNoHash,
    plan(image, options) {
      if (image.instance !== undefined) use.noteSnapshot();
      if (url === '') unplanned.noteTurnedOff(image, options.caller);
      return disks.plan(image, options);
    },
  });
}

async function openPreparer(
  node: NovaNode,
  instancesPath: string,
  use: NovaUse,
  notes: UnshelveNotes,
): Promise<PreparedDisks> {
  const { base, disk, cluster, images, lazyFiles } = node;
  const { url, baseFiles, readTimeoutMs } = node.settings;
  const { writer } = disk;
  const baseDirectory = join(instancesPath, '_base');
  // Creating the directory succeeds only if the daemon runs as Nova's user. A failure is ignored, because the systemd
  // unit normally creates the directory, and `quarry doctor` reports it if it is missing.
  await createBaseDirectory(baseDirectory, process.getuid?.() ?? -1).catch(() => {});
  // This call also starts the disk writer, so that the first instance does not have to wait for it. `quarry doctor`
  // reports a failure.
  node.onStart(() => void writer.removeDeadLinks().catch(() => {}));
  const isLazy = baseFiles === 'lazy';
  const host = { isLazy, preparesDisks: url !== '', baseDirectory };
  node.addCheck('base files', (options) => checkBaseFiles(writer, host, options));
  const nova = url === '' ? undefined : createNovaApi({ url, caFile: base.config.origin.caFile });
  if (nova) node.addCheck('unshelve', (options) => checkDisks({ writer, nova }, options));
  const directories = { cacheDirectory: disk.cacheDirectory, novaDirectory: novaLazyDirectory(instancesPath) };
  if (nova)
    node.addCheck('clones', (options) =>
      checkClones({ directoryOperations: disk.directoryOperations, writer }, directories, options),
    );
  const onFailure = warnOfSlowUnshelves(node, nova);
  const deps = {
    ...cluster.fileDeps,
    reserveCache: images.downloadDeps.reserveCache,
    ...unlessPartitioned(cluster.downloadSwarm),
    writer,
    directoryOperations: disk.directoryOperations,
    baseDigests: createBaseDigests(disk.compute),
    downloads: cluster.downloads,
    lazyFiles,
    nova,
    hasSeeder: (image: ImageRef) => cluster.swarm.seedersFor(image).length > 0,
    wasPublic: (image: ImageRef, options: Abortable) =>
      askWasPublic({ network: cluster.network, swarm: cluster.swarm, logger: base.logger }, image, options),
    space: createPreparerSpace(
      { cache: disk.cache, cacheBudget: images.cacheBudget, stayWithinBudget: images.stayWithinBudget },
      { instancesPath, dataDirectory: base.config.node.dataDirectory, maxBytes: base.config.cache.maxBytes },
    ),
    isPrefetchedWithoutRawImage: (image: ImageRef, rawImage: Manifest) =>
      isPrefetchedWithoutRawImage(node, image, rawImage),
    observer: observerOf(node, use),
    settings: { instancesPath, isLazy, readTimeoutMs },
    planMs: planMsFor(base.config.gateway),
  };
  const preparer = createPreparer(deps, notes, onFailure);
  node.metrics.onScrape(() => preparer.collectVerdicts());
  return preparer;
}

/** Returns a function to call after a preparation has made a Nova action fail. */
function warnOfSlowUnshelves(node: NovaNode, nova: ReturnType<typeof createNovaApi> | undefined): () => void {
  const { base, disk, cluster, metrics } = node;
  const { writer } = disk;
  const rejections = watchRejections(writer);
  node.addCheck('slow unshelves', async (options) => {
    const history = cluster.downloads.history();
    const causes = findPersistentCauses(history, base.clock.wallMs());
    rejections.suspect();
    return [
      ...(await rejections.check(options)),
      ...(nova ? await checkPersistentCauses({ writer, nova }, causes, options) : []),
      ...checkRecentUnshelves(history, causes, base.clock.wallMs()),
    ];
  });
  const recheck = (): void => {
    rejections.suspect();
    void rejections.check({});
  };
  cluster.downloads.onEnded(({ slowUnshelve }) => {
    if (slowUnshelve?.cause === 'nova-rejects') recheck();
  });
  metrics.onScrape(() => metrics.set('quarry_nova_rejects_files', Number(rejections.isStopped())));
  return recheck;
}

/**
 * Whether an operator has pinned or prefetched the image and its Glance file is fully cached, but its raw image is not.
 * Fetching the raw image would then defeat the purpose of the pin, which is a first boot without network transfer.
 */
async function isPrefetchedWithoutRawImage(node: NovaNode, ref: ImageRef, rawImage: Manifest): Promise<boolean> {
  const { disk, images } = node;
  const { cache, catalog } = disk;
  const { pins } = images;
  const isHere = (manifest: Manifest): boolean => isAllPresent(cache, manifest, { from: 0, to: manifest.imageBytes });
  const manifest = await findLocalManifest(catalog, ref);
  if (!manifest || !isHere(manifest) || isHere(rawImage)) return false;
  return pins.imagesOf('operator', 'prefetch').has(ref);
}

function observerOf({ base, disk, cluster, images, metrics }: NovaNode, use: NovaUse): PreparerObserver {
  const { logger } = base;
  const { labels, noteRequested } = images;
  return {
    replacedDownload: ({ imageBytes }) => cluster.dailyTotals.addRequested(imageBytes),
    placedBase(described, { isLazy, durationMs, fetchedBytes }) {
      const { ref: image } = described;
      const kind = isLazy ? 'lazy' : 'whole';
      use.noteDownload(image); // no client requests the base image of a prepared disk
      labels.note(image, described);
      noteRequested(image);
      logger.info('placed a base file', { audit: true, image, kind, fetchedBytes, durationMs });
      metrics.count('quarry_base_files_total', 1, { result: kind });
      metrics.observe('quarry_base_file_seconds', durationMs / 1000, { result: kind });
    },
    preparedDisk(described, { durationMs, fetchedBytes }) {
      const { ref: image, instance } = described;
      labels.note(image, described); // lets `quarry explain` find the snapshot by name
      logger.info('prepared the disk for an instance', { audit: true, image, instance, fetchedBytes, durationMs });
      metrics.count('quarry_unshelve_disks_total', 1, { result: 'prepared' });
      metrics.observe('quarry_unshelve_seconds', durationMs / 1000);
    },
    foundDamagedBase: disk.damagedFiles.noteBaseFile,
    declined(what) {
      const metric = what === 'disk' ? 'quarry_unshelve_disks_total' : 'quarry_base_files_total';
      metrics.count(metric, 1, { result: 'downloaded' });
    },
  };
}
