import { readdir, realpath } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { createCompute } from '@quarry/image';
import { createNovaFileNames, createPlacerClient, type Placer } from '@quarry/nova';
import { errorCode, isTimeout, makeDirectory, messageOf, openFileLimit, unlessAborted, within } from '@quarry/runtime';
import type { Clock, Lifecycle } from '@quarry/runtime';
import { createDiskStore, findNewerFormat, openOptionalStore, storeDefaults, StoreError } from '@quarry/store';
import type { DiskStore } from '@quarry/store';
import { DaemonError } from '../common/daemon-error.ts';
import { sparePath } from '../common/spare-path.ts';
import { CACHE_TOPIC } from '../common/warnings.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Base } from './base.ts';
import { explainNewerData, removeStateOfStore, saveVersion } from './data-version.ts';
import { openCredentials } from './open-credentials.ts';

// The removal of Quarry reads a store that no daemon has open.
export { readImageDirectories, readPinReasons } from '@quarry/store';

const MIN_HANG_MS = 3000;
/** An open image takes about 220 KiB for each pack. So one image gets a little more than half of the memory limit. */
const LIMIT_BYTES_PER_DESCRIPTOR = 400 * 1024;

/** The keys and the store in the data directory, and the threads that hash and copy. */
export type Disk = Awaited<ReturnType<typeof openDisk>>;

/** `isStoreOptional`: the daemon serves Nova, so it starts and continues if the disk is full or fails. */
export async function openDisk(base: Base, { isStoreOptional = false }, lifecycle: Lifecycle) {
  const { config, role, clock, warnings } = base;
  const { dataDirectory } = config.node;
  // A download waits for the swarm for the same time.
  const hangMs = Math.max(MIN_HANG_MS, config.gateway.stallMs / 3);
  await refuseNewerData(clock, dataDirectory, hangMs);
  const keyOptions = { openDirectory: () => openDirectory(dataDirectory), mayBeUnsaved: isStoreOptional };
  const credentials = await openCredentials(base, keyOptions, lifecycle);
  const { identity, certificate } = credentials;
  // A node also signs records, but these are only offers to the seeders.
  const clusterKey = role === 'seeder' ? credentials.clusterKey : undefined;
  const storeDirectory = join(dataDirectory, 'store');
  const options = {
    directory: storeDirectory,
    // The index has the lock, so each name of the directory must lead to the same index.
    spareIndex: sparePath(join(await realpath(dataDirectory).catch(() => dataDirectory), 'store')),
    keepsDescriptors: role === 'seeder',
    reservePart: config.cache.minFree,
    // Idle files of the store must not take the descriptors that connections to Nova and Glance need.
    maxOpenFiles: Math.min(storeDefaults.maxOpenFiles, Math.floor((openFileLimit() ?? Infinity) / 16)),
  };
  const onFault = (fault: string | undefined): void =>
    warnings.set(
      CACHE_TOPIC,
      fault && `the cache does not work, so Nova gets its images from Glance until it does: ${fault}`,
    );
  const nova = novaSectionOf(config);
  const placer: Placer = createPlacerClient({ socketPath: nova.placer });
  const fileNames = createNovaFileNames({ placer, clock }, resolve(nova.instancesPath));
  const storeDeps = {
    fileNames,
    clock,
    logger: base.logger,
    onFault,
    onOlderStoreEmptied: () => removeStateOfStore(dataDirectory),
  };
  const optional = isStoreOptional ? await openOptionalStore(storeDeps, { ...options, hangMs }) : undefined;
  const store = optional ?? (await createDiskStore(storeDeps, options));
  lifecycle.onClose('the cache', () => store.close());
  await saveVersion(dataDirectory);
  if (store.indexDamage) warnings.set(storeDirectory, damageText(store.indexDamage, storeDirectory));
  const compute = createCompute({ clock });
  lifecycle.onClose('compute threads', () => compute.close());
  return {
    credentials,
    self: { peer: identity.peerId, zone: certificate.zone, role, host: certificate.name },
    signer: { ...identity, authority: clusterKey },
    /** Undefined on a node. */
    clusterKey,
    storeDirectory,
    placer,
    fileNames,
    store: store.packs,
    catalog: store.images,
    /** Whether records of images were lost with the index of the store: some packs then belong to no known image. */
    hasLostRecords: (): boolean => store.indexDamage !== undefined || optional?.loss().aborted === true,
    storeLoss: optional?.loss,
    isStoreFailing: (): boolean => optional?.isFailing() === true,
    compute,
    maxDescriptors: (process.constrainedMemory() || Infinity) / LIMIT_BYTES_PER_DESCRIPTOR,
  };
}

/** A store that hangs must not stop the start. It checks its format again when it opens. */
async function refuseNewerData(clock: Clock, directory: string, hangMs: number): Promise<void> {
  const checking = findNewerFormat(join(directory, 'store')).then((newer) => explainNewerData(directory, newer));
  const message = await within(clock, hangMs, undefined, (options) => unlessAborted(checking, options)).catch(
    (error: unknown) => (isTimeout(error) ? undefined : Promise.reject(error)),
  );
  if (message !== undefined) throw new StoreError('CACHE_VERSION', message, { details: { directory } });
}

function damageText(damage: NonNullable<DiskStore['indexDamage']>, directory: string): string {
  const what = {
    repaired: 'was damaged, and was repaired',
    replaced: `was damaged, and was renamed to ${directory}/index.damaged`,
    lost: 'was lost',
  }[damage];
  return `the index of the cache ${directory} ${what}. Quarry checks the cached data, and downloads missing images again`;
}

async function openDirectory(path: string): Promise<void> {
  try {
    await makeDirectory(path, { mode: 0o700 });
    await readdir(path);
  } catch (cause) {
    const message = messageOf(cause);
    const reason = errorCode(cause) === 'EROFS' ? 'the file system is read-only' : message;
    throw new DaemonError(
      'DAEMON_DIRECTORY_UNUSABLE',
      `cannot use the data directory ${path}: ${reason}. Choose another with --data`,
      { cause, details: { path } },
    );
  }
}
