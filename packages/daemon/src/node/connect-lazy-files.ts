/** Wires the `files` package to this daemon's settings, images and metrics. */
import { writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { openLazyFiles } from '@quarry/files';
import type { LazyFilesHost, LazyImages, LazyObserver, OpenLazyFiles } from '@quarry/files';
import { lazySocketPath, novaLazyDirectory } from '@quarry/files/protocol';
import { exists, messageOf } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { DAMAGE_WARNING_MS } from '../common/warnings.ts';
import { novaSectionOf, writesNovaFiles } from '../config/nova-section.ts';
import { removeStaleSocket, closeServer, http, listenOn } from '../control/sockets.ts';
import { findSignedRawImage } from '../images/find-signed-raw-image.ts';
import { readDiskSpace } from '../images/cache-budget.ts';
import type { Core } from './node.ts';

type Parts = Omit<Core, 'lazyFiles'>;

export async function connectLazyFiles(parts: Parts, lifecycle: Lifecycle): Promise<OpenLazyFiles> {
  const { disk, cluster } = parts;
  const ports = { host: await hostOf(parts), images: imagesOf(parts), observer: observerOf(parts) };
  const lazyFiles = await openLazyFiles(
    { ...cluster.fileDeps, directoryOperations: disk.directoryOperations, downloads: cluster.downloads, ...ports },
    lifecycle,
  );
  const { metrics } = cluster;
  metrics.onScrape(async () => {
    metrics.set('quarry_lazy_incomplete_files', lazyFiles.countIncomplete());
    const { failed, unserved } = await lazyFiles.findReaders();
    metrics.clear('quarry_lazy_failed_reader');
    for (const reader of [...failed, ...unserved]) metrics.set('quarry_lazy_failed_reader', 1, { reader });
  });
  return lazyFiles;
}

/**
 * Returns the lazy file directories that this daemon is responsible for. A marker file records that this daemon has
 * written base files, so that it finishes downloading them even if the operator has since removed `[nova]`. Other
 * daemons on the same host leave them alone.
 */
async function findDirectories({ config, logger }: Core['base']): Promise<string[]> {
  const { dataDirectory } = config.node;
  const nova = novaSectionOf(config);
  const mark = join(dataDirectory, 'writes-base-files');
  if (writesNovaFiles(nova))
    await writeFile(mark, '').catch((error: unknown) =>
      logger.debug('cannot write the marker file in the data directory', { error }),
    );
  else if (!(await exists(mark))) return [];
  return [novaLazyDirectory(resolve(nova.instancesPath))];
}

async function hostOf(parts: Parts): Promise<LazyFilesHost> {
  const { base, operator } = parts;
  const { config } = base;
  return {
    directories: await findDirectories(base),
    async listen(answer, { maxConnections }) {
      const path = lazySocketPath(config.control.socket);
      const server = http.createServer({ keepAliveTimeout: 0 }, answer);
      server.maxConnections = maxConnections;
      await removeStaleSocket(path);
      await listenOn(server, path);
      return () => closeServer(server);
    },
    async findFreeBytes(directory) {
      const { freeBytes, totalBytes } = await readDiskSpace(directory);
      return Math.max(0, freeBytes - config.cache.minFree * totalBytes);
    },
    isDraining: () => operator.summary().isDraining,
  };
}

function imagesOf(parts: Parts): LazyImages {
  const { cluster, images } = parts;
  const { swarm } = cluster;
  const { pinLazyRawImage, imageLifecycle, labels } = images;
  return {
    keep: ({ record }) => pinLazyRawImage(record),
    findSigned: (record, options) => findSignedRawImage(images.offersDeps, record, options),
    hasTombstone: (record) => swarm.hasTombstone(record),
    forget: ({ record, manifest }) =>
      imageLifecycle.forget(record.ref, 'deleted', (other) => other.manifest === manifest.id),
    nameOf: (image) => labels.of(image).name,
  };
}

function observerOf({ base, cluster }: Parts): LazyObserver {
  const { warnings } = base;
  const { metrics } = cluster;
  return {
    readWaited: (durationMs) => metrics.count('quarry_lazy_read_wait_seconds_total', durationMs / 1000),
    resumeFailed: (error) =>
      warnings.set(
        'lazy',
        `a lazy file cannot be read, so the instances that use it will see I/O errors: ${messageOf(error)}`,
        { forMs: DAMAGE_WARNING_MS },
      ),
  };
}
