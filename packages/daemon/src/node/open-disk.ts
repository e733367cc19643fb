import { readdir, rename } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { createCompute } from '@quarry/image';
import { loadIdentity, SwarmError } from '@quarry/network';
import type { Identity } from '@quarry/network';
import { errorCode, makeDirectory, messageOf } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random } from '@quarry/runtime';
import { createDiskStore } from '@quarry/store';
import type { DiskStore } from '@quarry/store';
import type { Role } from '@quarry/tracker';
import { openClusterKey } from '../cluster/open-network.ts';
import { DaemonError } from '../common/daemon-error.ts';
import type { Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';

/** The parts that every part of the daemon uses. */
export interface Base {
  readonly config: Config;
  readonly role: Role;
  /** Whether it runs without any network, for a command that only works on the store. */
  readonly isOffline: boolean;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly warnings: Warnings;
  /** Restarts the daemon, which has a new identity on its disk. Without it a clone only warns. */
  readonly restart?: (() => void) | undefined;
}

/** The keys and the store in the data directory, and the threads that hash and compress. */
export type Disk = Awaited<ReturnType<typeof openDisk>>;

export async function openDisk(base: Base, lifecycle: Lifecycle) {
  const { config, role, isOffline, clock, warnings } = base;
  const { dataDirectory, zone } = config.node;
  await openDirectory(dataDirectory);
  const signer = await openIdentity(base);
  const clusterKey = await openClusterKey(config, isOffline);
  const storeDirectory = join(dataDirectory, 'store');
  const store = await createDiskStore(base, { directory: storeDirectory, reservePart: config.store.minFree });
  lifecycle.onClose('the store', () => store.close());
  if (store.indexDamage) warnings.set(storeDirectory, damageText(store.indexDamage, storeDirectory));
  const compute = createCompute({ clock });
  lifecycle.onClose('compute threads', () => compute.close());
  return {
    self: { peer: signer.peerId, zone, role, host: hostname() },
    signer,
    clusterKey,
    storeDirectory,
    store: store.packs,
    catalog: store.images,
    /** Whether records of images were lost with the index of the store: some packs then belong to no known image. */
    hasLostRecords: store.indexDamage !== undefined,
    compute,
  };
}

/**
 * Other hosts find and trust a seeder by its identity, so only a node replaces a damaged one.
 * A host that had an identity before gets a warning with its new id.
 */
async function openIdentity({ config, role, random, warnings }: Base): Promise<Identity> {
  const { dataDirectory } = config.node;
  const path = join(dataDirectory, 'identity.key');
  const names = await readdir(dataDirectory);
  let lost = names.includes('store') && !names.includes('identity.key') ? `${path} was missing` : undefined;
  const load = (): Promise<Identity> => loadIdentity(path, random);
  const identity = await load().catch(async (error: unknown) => {
    if (role === 'seeder' || !(error instanceof SwarmError) || error.details.isDamaged !== true) throw error;
    await rename(path, `${path}.damaged`);
    lost = `${path} was damaged, and was renamed to ${path}.damaged`;
    return await load();
  });
  if (lost)
    warnings.set(
      path,
      `${lost}. This host has the new peer id ${identity.peerId}. Replace the old one in network.bootstrap and trust.publishers of other hosts`,
    );
  return identity;
}

function damageText(damage: NonNullable<DiskStore['indexDamage']>, directory: string): string {
  const what = {
    repaired: 'was damaged, and was repaired',
    replaced: `was damaged, and was renamed to ${directory}/index.damaged`,
    lost: 'was lost',
  }[damage];
  return `the index of the store ${directory} ${what}. Quarry checks the stored data, and downloads missing images again`;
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
