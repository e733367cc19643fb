/**
 * Loads this host's keys. A node obtains them with `quarry join`, and a host that has the cluster key signs its own
 * certificate.
 */
import { access, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import {
  certify,
  createIdentity,
  loadClusterKey,
  loadHostKey,
  loadIdentity,
  saveIdentity,
  SwarmError,
} from '@quarry/network';
import type { ClusterKey, Credentials, Identity } from '@quarry/network';
import { errorCode, isDiskFault } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import { DAMAGE_WARNING_MS } from '../common/warnings.ts';
import { hostKeyFileOf } from '../config/config.ts';
import type { Config } from '../config/config.ts';
import type { Base } from './base.ts';

const SAVE_AGAIN_MS = 5000;

/**
 * Rejects with SWARM_BAD_IDENTITY, or with the underlying disk error.
 * @param options.openDirectory creates the data directory
 * @param options.mayBeUnsaved whether a new identity can be kept in memory only, while the disk is full or read-only
 */
export async function openCredentials(
  deps: Base,
  {
    hostName,
    openDirectory,
    mayBeUnsaved,
  }: { readonly hostName: string; readonly openDirectory: () => Promise<void>; readonly mayBeUnsaved: boolean },
  lifecycle: Lifecycle,
): Promise<Credentials & { readonly clusterKey: ClusterKey | undefined }> {
  const { config, role } = deps;
  const isTolerated = (error: unknown): boolean => mayBeUnsaved && isDiskFault(error);
  let directoryFault: unknown;
  try {
    await openDirectory();
  } catch (error) {
    if (!isTolerated(error)) throw error;
    directoryFault = error; // a host with a full or read-only disk can still read its keys
  }
  const joined = role === 'node' ? await loadHostKey(hostKeyFileOf(config)) : undefined;
  if (joined && joined.certificate.zone !== config.node.zone)
    deps.warnings.set(
      'zone',
      `node.zone is "${config.node.zone}", but this host remains in "${joined.certificate.zone}", the zone in its certificate. To move it, run "quarry join" again`,
    );
  if (joined) return { ...joined, clusterKey: undefined };

  const clusterKey = await loadClusterKey(config.network.clusterKeyFile);
  if (!clusterKey) throw notJoined(config, role);
  let identity: Identity;
  try {
    if (directoryFault) throw directoryFault;
    identity = await openIdentity(deps);
  } catch (error) {
    if (!isTolerated(error) || !(await isMissing(identityFileOf(config)))) throw error;
    identity = await createUnsavedIdentity(deps, lifecycle);
  }
  return { ...(await certify(identity, { role, name: hostName, zone: config.node.zone }, clusterKey)), clusterKey };
}

function identityFileOf({ node }: Config): string {
  return join(node.dataDirectory, 'identity.key');
}

function notJoined(config: Config, role: Role): SwarmError {
  const path = role === 'node' ? hostKeyFileOf(config) : config.network.clusterKeyFile;
  const fix =
    role === 'node'
      ? 'Run "quarry join --show" on a seeder, then "quarry join" on this host. If it has already joined, pass the same --config or --data'
      : 'Restore it from your backup, or run "quarry join --show --seeder" on another seeder and then "quarry join" on this host';
  const message = `this host has not joined a cluster: ${path} does not exist. ${fix}`;
  return new SwarmError('SWARM_BAD_IDENTITY', message, { details: { path } });
}

/** Loads the identity, replacing it if it is corrupt. If a previous identity was lost, warns with the new peer ID. */
async function openIdentity({ config, random, warnings }: Base): Promise<Identity> {
  const path = identityFileOf(config);
  const names = await readdir(config.node.dataDirectory);
  let lost = names.includes('cache') && !names.includes('identity.key') ? `${path} was missing` : undefined;
  const load = (): Promise<Identity> => loadIdentity(path, random);
  const identity = await load().catch(async (error: unknown) => {
    if (!(error instanceof SwarmError) || error.details.isDamaged !== true) throw error;
    await rename(path, `${path}.damaged`);
    lost = `${path} was corrupt and has been renamed to ${path}.damaged`;
    return await load();
  });
  if (lost) warnings.set(path, `${lost}. This host's new peer ID is ${identity.peerId}`, { forMs: DAMAGE_WARNING_MS });
  return identity;
}

/** Creates an identity for a host whose disk is full or read-only on first start, and keeps retrying to save it. */
async function createUnsavedIdentity(deps: Base, lifecycle: Lifecycle): Promise<Identity> {
  const path = identityFileOf(deps.config);
  const identity = await createIdentity(deps.random);
  const save = (): void => {
    // Retry silently, so that the warning below is logged once rather than on every attempt.
    if (!lifecycle.signal.aborted) saveIdentity(path, identity).catch(() => deps.clock.after(SAVE_AGAIN_MS, save));
  };
  deps.logger.warn("cannot save this host's identity yet; if the daemon stops now, it will start with a new one", {
    path,
  });
  deps.clock.after(SAVE_AGAIN_MS, save);
  return identity;
}

function isMissing(path: string): Promise<boolean> {
  return access(path).then(
    () => false,
    (error: unknown) => errorCode(error) === 'ENOENT',
  );
}
