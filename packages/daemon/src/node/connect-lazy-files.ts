/** Gives the package `files` the settings, images and metrics of this daemon. */
import { join } from 'node:path';
import type { ImageFileDeps } from '@quarry/download';
import { openLazyFiles } from '@quarry/files';
import type { LazyFilesHost, LazyImages, LazyObserver, OpenLazyFiles } from '@quarry/files';
import { lazySocketPath } from '@quarry/files/protocol';
import { messageOf } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { removeStaleSocket, closeServer, http, listenOn } from '../control/sockets.ts';
import { readDiskRoom } from '../images/store-budget.ts';
import type { Core } from './node.ts';

type Parts = Omit<Core, 'lazyFiles'> & ImageFileDeps;

export async function connectLazyFiles(parts: Parts, lifecycle: Lifecycle): Promise<OpenLazyFiles> {
  const ports = { host: hostOf(parts), images: imagesOf(parts), observer: observerOf(parts) };
  const lazyFiles = await openLazyFiles({ ...parts, ...ports }, lifecycle);
  parts.metrics.onScrape(() => parts.metrics.set('quarry_lazy_incomplete_files', lazyFiles.countIncomplete()));
  return lazyFiles;
}

function hostOf({ config, operator }: Parts): LazyFilesHost {
  return {
    stateDirectory: join(config.node.dataDirectory, 'lazy'),
    async listen(answer, { maxConnections }) {
      const path = lazySocketPath(config.control.socket);
      const server = http.createServer({ keepAliveTimeout: 0 }, answer);
      server.maxConnections = maxConnections;
      await removeStaleSocket(path);
      await listenOn(server, path);
      return () => closeServer(server);
    },
    async findFreeBytes(directory) {
      const { freeBytes, totalBytes } = await readDiskRoom(directory);
      return Math.max(0, freeBytes - config.store.minFree * totalBytes);
    },
    isDraining: () => operator.summary().isDraining,
  };
}

function imagesOf({ pinLazyView, swarm, images, labels }: Parts): LazyImages {
  return {
    keep: ({ record }) => pinLazyView(record),
    hasTombstone: (record) => swarm.hasTombstone(record),
    forget: ({ record, manifest }) => images.forget(record.ref, 'deleted', (other) => other.manifest === manifest.id),
    nameOf: (image) => labels.of(image).name,
  };
}

function observerOf({ metrics, warnings }: Parts): LazyObserver {
  return {
    readWaited: (durationMs) => metrics.count('quarry_lazy_read_wait_seconds_total', durationMs / 1000),
    resumeFailed: (error) =>
      warnings.set('lazy', `a lazy file cannot be read, so its instances get I/O errors: ${messageOf(error)}`),
  };
}
