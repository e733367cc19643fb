import { mkdir, realpath, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createStandbyHost,
  flagArgs,
  startWriter,
  until,
  type Cluster,
  type FuseHost,
  type FuseService,
  type GatewayNode,
  type RunningProcess,
  type Seeder,
} from '@quarry/rig';
import { listImages, showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { listFetches } from '../../packages/daemon/src/features/explain/index.ts';
import type { NovaOptions } from './start-nova-compute.ts';

export const MODES = ['whole', 'joined', 'lazy'] as const;
/**
 * `whole`: the host has no FUSE server. `joined`: only the base files of shelved snapshots are lazy, which is the
 * configuration after `quarry join`.
 */
export type Mode = (typeof MODES)[number];

/** A compute host, with or without Quarry. */
export interface Host {
  readonly instancesPath: string;
  readonly novaOptions: NovaOptions;
  /** Returns the Glance endpoint URL that Nova uses on this host. */
  endpoint(): string;
  /** Returns the node daemon. Throws if it is not running. */
  daemon(): GatewayNode;
  /** Whether a base file can still be lazy while a guest depends on it. */
  readonly isLazy: boolean;
  kill(victim: 'daemon' | 'writer' | 'fuse'): Promise<void>;
  /** Stops the daemon gracefully if it is running. */
  stopDaemon(): Promise<void>;
  /** Starts the daemon and the disk writer unless they are running. `flags` override the daemon's default flags. */
  start(flags?: readonly string[]): Promise<void>;
  /**
   * Waits until all requests reach the daemon. Restarts the standby, which resets its record of daemon crashes and
   * drops its connections.
   */
  settle(): Promise<void>;
  /** Waits until the daemon has cached an image uploaded through its gateway. The image may not be signed yet. */
  cached(image: string): Promise<void>;
  /**
   * Whether a snapshot uploaded from this host borrows packs from a private base image, according to `quarry explain`.
   * Undefined if the daemon has no such record.
   */
  isBorrowing(image: string): Promise<boolean | undefined>;
  /** Whether the daemon reports that it has prepared a disk from this snapshot as an overlay on a base image. */
  hasPreparedOverlay(image: string): Promise<boolean>;
  /** Returns the number of disks and base files that the daemon has placed since it started. */
  countPlaced(): Promise<Record<'prepared' | 'whole' | 'lazy', number>>;
  /** Stops the standby, the disk writer and the FUSE server. The daemon is stopped by the test cluster. */
  stop(): Promise<void>;
}

export type Hosts = readonly [Host, Host];

async function makeInstancesPath(cluster: Cluster, name: string): Promise<string> {
  const path = join(await realpath(cluster.root), `${name}-instances`);
  await mkdir(join(path, '_base'), { recursive: true });
  return path;
}

/** Creates two hosts without Quarry, on which Nova downloads directly from Glance. */
export async function createPlainHosts(cluster: Cluster, glanceUrl: string): Promise<Hosts> {
  const nothing = async (): Promise<void> => {};
  const create = async (name: string): Promise<Host> => ({
    instancesPath: await makeInstancesPath(cluster, name),
    novaOptions: {},
    endpoint: () => glanceUrl,
    daemon() {
      throw new Error(`${name} has no daemon`);
    },
    isLazy: false,
    kill: nothing,
    stopDaemon: nothing,
    start: nothing,
    settle: nothing,
    cached: nothing,
    isBorrowing: async () => false,
    hasPreparedOverlay: async () => false,
    countPlaced: async () => ({ prepared: 0, whole: 0, lazy: 0 }),
    stop: nothing,
  });
  return [await create('plain-0'), await create('plain-1')];
}

interface QuarryHostOptions {
  readonly mode: Mode;
  readonly glanceUrl: string;
  readonly novaUrl: string;
  readonly seeder: Seeder;
  /** Nova's mount namespace. Not needed in `whole` mode. */
  readonly fuse: FuseHost | undefined;
  readonly novaOptions?: NovaOptions;
}

/**
 * Creates a host with a daemon, a standby, a disk writer and, except in `whole` mode, a FUSE server. The caller must
 * start the host.
 */
export async function createQuarryHost(cluster: Cluster, name: string, options: QuarryHostOptions): Promise<Host> {
  const { mode, glanceUrl, novaUrl, seeder, fuse, novaOptions = {} } = options;
  const instancesPath = await makeInstancesPath(cluster, name);
  const socket = join(cluster.root, `${name}.sock`);
  const gateway = await createStandbyHost(cluster, name);
  let settled: GatewayNode | undefined;
  let writer: Promise<RunningProcess> | undefined;
  let node: GatewayNode | undefined;
  let files: FuseService | undefined;
  const daemon = (): GatewayNode => {
    if (!node) throw new Error(`the daemon on ${name} is not running`);
    return node;
  };
  const startOwnWriter = (): Promise<RunningProcess> => {
    const flags = novaOptions.preallocates ? ['--nova-set', 'preallocate_images=space'] : [];
    return startWriter({ socket, instances: instancesPath, novaUrl, flags, prefix: fuse?.prefix ?? [] });
  };
  const startDaemon = async (moreFlags: readonly string[]): Promise<void> => {
    const flags = flagArgs({
      'unshelve-nova': novaUrl,
      'unshelve-instances': instancesPath,
      'unshelve-writer': socket,
      'unshelve-base-files': mode === 'lazy' ? 'lazy' : 'auto',
    });
    node = await gateway.startNode(glanceUrl, [...seeder.joining, ...flags, ...moreFlags]);
  };
  const startFiles = async (): Promise<void> => {
    const config = join(cluster.root, `${name}.toml`);
    const settings = `[node]\ndataDirectory = "${daemon().directory}"\n[nova]\ninstancesPath = "${instancesPath}"\n`;
    await writeFile(config, settings);
    files = await fuse?.startService('fuse', '--config', config);
  };
  return {
    instancesPath,
    novaOptions,
    endpoint: () => gateway.url,
    daemon,
    isLazy: mode === 'lazy',
    async kill(victim) {
      if (victim === 'fuse' && files) return await files.restart('SIGKILL');
      await (victim === 'daemon' ? daemon().kill() : (await writer)?.kill());
      if (victim === 'daemon') node = undefined;
      else writer = undefined;
    },
    async stopDaemon() {
      await node?.kill('SIGTERM');
      node = undefined;
    },
    async settle() {
      if (settled === node) return;
      settled = node;
      await gateway.restartStandby();
      await until(async () => (await gateway.findReason()) === undefined);
    },
    async start(flags = []) {
      writer ??= startOwnWriter();
      await Promise.all([writer, node ?? startDaemon(flags)]);
      if (mode !== 'whole' && !files) await startFiles();
    },
    cached: (id) => until(async () => (await daemon().client.call(listImages, {})).some(({ image }) => image === id)),
    async isBorrowing(id) {
      const records = await daemon().client.call(listFetches, {});
      return records.find(({ image, via }) => image === id && via === 'shelve')?.cause.startsWith('deduplicated');
    },
    async hasPreparedOverlay(id) {
      const records = (await daemon().client.call(listFetches, {})).filter(({ image }) => image === id);
      return records.some(({ changes }) => changes) && !records.some(({ slowUnshelve }) => slowUnshelve);
    },
    async countPlaced() {
      const text = await daemon().client.call(showMetrics);
      const count = (metric: string, result: string): number =>
        Number(new RegExp(`^quarry_${metric}_total\\{result="${result}"\\} (\\d+)$`, 'm').exec(text)?.[1] ?? 0);
      const [whole, lazy] = [count('base_files', 'whole'), count('base_files', 'lazy')];
      return { prepared: count('unshelve_disks', 'prepared'), whole, lazy };
    },
    async stop() {
      await Promise.all([writer?.then((running) => running.stop()), files?.stop(), gateway[Symbol.asyncDispose]()]);
    },
  };
}
