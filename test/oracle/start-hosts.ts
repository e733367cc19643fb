import { mkdir, realpath } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { startProcess } from '@quarry/storm';
import type { RunningProcess } from '@quarry/storm';
import { listImages, showMetrics } from '../../packages/daemon/src/control/control-api.ts';
import { daemonScript } from '../integration/support/cluster.ts';
import type { Cluster } from '../integration/support/cluster.ts';
import { startGatewayNode } from '../integration/support/gateway-node.ts';
import type { GatewayNode } from '../integration/support/gateway-node.ts';
import { until } from '../integration/support/until.ts';

/** A compute host, with or without Quarry. */
export interface Host {
  readonly instancesPath: string;
  /** The URL at which Nova finds Glance. It changes when the daemon restarts. */
  endpoint(): string;
  kill(victim: 'daemon' | 'placer'): Promise<void>;
  /** Starts the daemon and the placer, if they do not run. */
  start(): Promise<void>;
  /** Resolves when the daemon has published an image that was uploaded through its gateway. */
  published(image: string): Promise<void>;
  /** Number of disks that the daemon has prepared since its start. */
  countPrepared(): Promise<number>;
  /** Stops the placer. The cluster stops the daemon. */
  stop(): Promise<void>;
}

export type Hosts = readonly [Host, Host];

async function makeInstancesPath(cluster: Cluster, name: string): Promise<string> {
  const path = join(await realpath(cluster.root), `${name}-instances`);
  await mkdir(join(path, '_base'), { recursive: true });
  return path;
}

/** Two hosts on which Nova reads Glance itself. */
export async function createPlainHosts(cluster: Cluster, glanceUrl: string): Promise<Hosts> {
  const nothing = async (): Promise<void> => {};
  const create = async (name: string): Promise<Host> => ({
    instancesPath: await makeInstancesPath(cluster, name),
    endpoint: () => glanceUrl,
    kill: nothing,
    start: nothing,
    published: nothing,
    countPrepared: async () => 0,
    stop: nothing,
  });
  return [await create('plain-0'), await create('plain-1')];
}

/** Two hosts with a daemon and a placer each. The caller starts one after the other. */
export async function createQuarryHosts(cluster: Cluster, glanceUrl: string, novaUrl: string): Promise<Hosts> {
  const daemons = new Map<string, GatewayNode>();
  const create = async (name: string): Promise<Host> => {
    const instancesPath = await makeInstancesPath(cluster, name);
    const socket = join(cluster.root, `${name}.sock`);
    let placer: RunningProcess | undefined;
    const daemon = (): GatewayNode => {
      const running = daemons.get(name);
      if (!running) throw new Error(`the daemon of ${name} does not run`);
      return running;
    };
    const startPlacer = async (): Promise<void> => {
      const words = ['placer', '--listen', socket, '--nova-set', `instances_path=${instancesPath}`];
      placer = startProcess('placer', [process.execPath, daemonScript, ...words]);
      await Promise.race([until(() => isListening(socket)), placer.fails]);
    };
    const startDaemon = async (): Promise<void> => {
      const flags = ['--unshelve-nova', novaUrl, '--unshelve-instances', instancesPath, '--unshelve-placer', socket];
      const peers = [...daemons.values()].flatMap(({ address }) => ['--bootstrap', address]);
      daemons.set(name, await startGatewayNode(cluster, name, glanceUrl, [...flags, ...peers]));
    };
    return {
      instancesPath,
      endpoint: () => daemon().url,
      async kill(victim) {
        await (victim === 'daemon' ? daemon().kill() : placer?.kill());
        if (victim === 'daemon') daemons.delete(name);
        else placer = undefined;
      },
      async start() {
        if (!placer) await startPlacer();
        if (!daemons.has(name)) await startDaemon();
      },
      published: (id) =>
        until(async () => (await daemon().client.call(listImages, {})).some(({ image }) => image === id)),
      async countPrepared() {
        const text = await daemon().client.call(showMetrics);
        return Number(/^quarry_unshelve_disks_total\{result="prepared"\} (\d+)$/m.exec(text)?.[1] ?? 0);
      },
      stop: async () => await placer?.stop(),
    };
  };
  return [await create('host-0'), await create('host-1')];
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path, () => {
      socket.destroy();
      resolve(true);
    });
    socket.on('error', () => resolve(false));
  });
}
