import { readdir, realpath } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { createCompute } from '@quarry/image';
import { createNovaDirectoryOperations, createWriterClient, type DiskWriter } from '@quarry/nova';
import { errorCode, isTimeout, makeDirectory, messageOf, openFileLimit } from '@quarry/runtime';
import { unlessAborted, within } from '@quarry/runtime';
import type { Clock, Lifecycle } from '@quarry/runtime';
import { createDiskCache, findOtherFormat, openOptionalCache, cacheDefaults, CacheError } from '@quarry/cache';
import type { DiskCache } from '@quarry/cache';
import { DaemonError } from '../common/daemon-error.ts';
import { fallbackPath } from '../common/fallback-path.ts';
import { CACHE_TOPIC, DAMAGE_WARNING_MS } from '../common/warnings.ts';
import { novaSectionOf } from '../config/nova-section.ts';
import type { Base } from './base.ts';
import { createDamagedFiles } from './damaged-files.ts';
import { explainOtherFormat, saveVersion } from './data-version.ts';
import { openCredentials } from './open-credentials.ts';

// Re-exported for uninstallation, which reads the cache while no daemon has it open.
export { readImageDirectories, readPinReasons } from '@quarry/cache';

const MIN_HANG_MS = 3000;
/**
 * Divides the memory limit to give the maximum number of pack descriptors per image. An open image uses about 220 KiB
 * per pack, so one image can use slightly more than half of the limit.
 */
const LIMIT_BYTES_PER_DESCRIPTOR = 400 * 1024;

/** The keys and the cache in the data directory, plus the worker threads that hash and copy data. */
export type Disk = Awaited<ReturnType<typeof openDisk>>;

/**
 * Opens the data directory. `isCacheOptional` is set for a daemon that serves Nova, which must start and keep running
 * even if its disk is full or failing.
 */
export async function openDisk(
  base: Base,
  { hostName, isCacheOptional = false }: { readonly hostName: string; readonly isCacheOptional?: boolean },
  lifecycle: Lifecycle,
) {
  const { config, role, clock, warnings } = base;
  const { dataDirectory } = config.node;
  // The cache is considered hung after the same time that a download waits for the swarm.
  const hangMs = Math.max(MIN_HANG_MS, config.gateway.stallMs / 3);
  await refuseOtherFormat(clock, dataDirectory, hangMs);
  const keyOptions = { hostName, openDirectory: () => openDirectory(dataDirectory), mayBeUnsaved: isCacheOptional };
  const credentials = await openCredentials(base, keyOptions, lifecycle);
  const { identity, certificate } = credentials;
  // A node also signs records, but without the cluster key they are only offers to the seeders.
  const clusterKey = role === 'seeder' ? credentials.clusterKey : undefined;
  const cacheDirectory = join(dataDirectory, 'cache');
  const options = {
    directory: cacheDirectory,
    // The cache lock is held on the index, so resolve symlinks to give every path to this directory the same fallback
    // index.
    fallbackIndex: fallbackPath(join(await realpath(dataDirectory).catch(() => dataDirectory), 'cache')),
    keepsDescriptors: role === 'seeder',
    reserveFraction: config.cache.minFree,
    // The cache keeps recently used files open. Limit them, so that enough descriptors remain for connections to Nova
    // and Glance.
    maxOpenFiles: Math.min(cacheDefaults.maxOpenFiles, Math.floor((openFileLimit() ?? Infinity) / 16)),
  };
  const onFault = (fault: string | undefined): void =>
    warnings.set(
      CACHE_TOPIC,
      fault && `the cache is unavailable, so Nova downloads its images from Glance until it recovers: ${fault}`,
    );
  const nova = novaSectionOf(config);
  const writer: DiskWriter = createWriterClient({ socketPath: nova.writer });
  const directoryOperations = createNovaDirectoryOperations({ writer, clock }, resolve(nova.instancesPath));
  const damagedFiles = createDamagedFiles({ clock, warnings });
  lifecycle.onClose('the damaged file warnings', () => damagedFiles.close());
  const cacheDeps = {
    directoryOperations,
    onDamaged: damagedFiles.noteCacheFile,
    clock,
    logger: base.logger,
    onFault,
  };
  const optional = isCacheOptional ? await openOptionalCache(cacheDeps, { ...options, hangMs }) : undefined;
  const cache = optional ?? (await createDiskCache(cacheDeps, options));
  lifecycle.onClose('the cache', () => cache.close());
  await saveVersion(dataDirectory);
  if (cache.indexDamage)
    warnings.set(cacheDirectory, damageText(cache.indexDamage, cacheDirectory), { forMs: DAMAGE_WARNING_MS });
  const compute = createCompute({ clock });
  lifecycle.onClose('compute threads', () => compute.close());
  return {
    credentials,
    self: { peer: identity.peerId, zone: certificate.zone, role, host: certificate.name },
    signer: { ...identity, authority: clusterKey },
    /** Set only on a seeder. */
    clusterKey,
    cacheDirectory,
    /** The cache stops writing when free space drops below this. */
    reserveBytes: cacheDefaults.reserveBytes,
    writer,
    directoryOperations,
    cache: cache.packs,
    catalog: cache.images,
    /**
     * Whether image records were lost along with the cache index, in which case some packs belong to no known image.
     */
    hasLostRecords: (): boolean => cache.indexDamage !== undefined || optional?.loss().aborted === true,
    cacheLoss: optional?.loss,
    isCacheFailing: (): boolean => optional?.isFailing() === true,
    compute,
    damagedFiles,
    maxDescriptors: (process.constrainedMemory() || Infinity) / LIMIT_BYTES_PER_DESCRIPTOR,
  };
}

/**
 * Rejects if the data has an unknown format. A hung cache must not block startup, so the check times out; the cache
 * checks its format again when it opens.
 */
async function refuseOtherFormat(clock: Clock, directory: string, hangMs: number): Promise<void> {
  const checking = findOtherFormat(join(directory, 'cache')).then((cache) => explainOtherFormat(directory, cache));
  const message = await within(clock, hangMs, undefined, (options) => unlessAborted(checking, options)).catch(
    (error: unknown) => (isTimeout(error) ? undefined : Promise.reject(error)),
  );
  if (message !== undefined) throw new CacheError('CACHE_VERSION', message, { details: { directory } });
}

function damageText(damage: NonNullable<DiskCache['indexDamage']>, directory: string): string {
  const what = {
    repaired: 'was corrupt and has been repaired',
    replaced: `was corrupt and has been renamed to ${directory}/index.damaged`,
    lost: 'was lost',
  }[damage];
  return `the cache index in ${directory} ${what}. Quarry will verify the cached data and download missing images again`;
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
      `cannot use the data directory ${path}: ${reason}. Choose a different directory with --data`,
      { cause, details: { path } },
    );
  }
}
