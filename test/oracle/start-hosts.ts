import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { listFetches, listImages, showMetrics } from '@quarry/daemon';
import { createHost, until, type Cluster, type FuseHost, type GatewayNode, type Seeder } from '@quarry/rig';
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
}

export type Hosts = readonly [Host, Host];

/** Creates two hosts without Quarry, on which Nova downloads directly from Glance. */
export async function createPlainHosts(cluster: Cluster, glanceUrl: string): Promise<Hosts> {
  const nothing = async (): Promise<void> => {};
  const hostNamed = (name: string): Host => ({
    instancesPath: join(cluster.root, `${name}-instances`),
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
  });
  const hosts = [hostNamed('plain-0'), hostNamed('plain-1')] as const;
  for (const { instancesPath } of hosts) await mkdir(join(instancesPath, '_base'), { recursive: true });
  return hosts;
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
  const host = await createHost(cluster, name, {
    glanceUrl,
    flags: [...seeder.joining, '--unshelve-base-files', mode === 'lazy' ? 'lazy' : 'auto'],
    writer: { novaUrl, flags: novaOptions.preallocates ? ['--nova-set', 'preallocate_images=space'] : [] },
    mounts: fuse,
    hasFuse: mode !== 'whole',
    hasStandby: true,
  });
  const { standby } = host;
  if (!standby) throw new Error(`${name} has no standby`);
  const daemon = (): GatewayNode => {
    if (!host.isNodeRunning()) throw new Error(`the daemon on ${name} is not running`);
    return host.node();
  };
  /** The services that are meant to be down. Starting any other one again would hide its crash. */
  const stopped = new Set(['daemon', 'writer']);
  let settled: GatewayNode | undefined;
  return {
    instancesPath: host.instances,
    novaOptions,
    endpoint: () => standby.url,
    daemon,
    isLazy: mode === 'lazy',
    async kill(victim) {
      if (victim === 'fuse' && mode !== 'whole') return await host.files().restart('SIGKILL');
      stopped.add(victim === 'daemon' ? 'daemon' : 'writer');
      if (victim === 'daemon') return await daemon().kill();
      await host.writer().kill();
      await host.writer().ended;
    },
    async stopDaemon() {
      stopped.add('daemon');
      if (host.isNodeRunning()) await host.node().kill('SIGTERM');
    },
    async settle() {
      if (settled === daemon()) return;
      settled = daemon();
      await standby.restartStandby();
      await until(async () => (await standby.findReason()) === undefined);
    },
    async start(flags) {
      if (!stopped.has('daemon')) daemon();
      if (!stopped.has('writer') && !host.writer().signal('SIGCONT')) await host.writer().fails;
      await host.start(flags);
      stopped.clear();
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
  };
}
