// A compute host with a standby. The test process holds the gateway's listening socket, as systemd does.
import { closeSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';
import { connectToStandby, standbyPaths } from '@quarry/daemon';
import { findFreePort } from '../system/free-port.ts';
import { startProcess, type RunningProcess } from '../system/processes.ts';
import { daemonEnvironment, daemonFlags } from './start-daemon.ts';
import type { Cluster } from './cluster.ts';
import { daemonScript, runQuarry, type Outcome } from './run-quarry.ts';
import type { GatewayNode } from './gateway-node.ts';
import { until } from '../system/until.ts';

export interface StandbyHost extends AsyncDisposable {
  readonly port: number;
  readonly url: string;
  standby(): RunningProcess;
  /** Returns the reason why the standby is forwarding requests. */
  findReason(): Promise<string | undefined>;
  restartStandby(): Promise<void>;
  startNode(glanceUrl: string, flags?: readonly string[], logFile?: string): Promise<GatewayNode>;
  /** Runs a command on this host. */
  run(...args: string[]): Promise<Outcome>;
}

const AF_INET = 2;
const SOCK_STREAM_CLOEXEC = 0o2000001;
const SOL_SOCKET = 1;
const SO_REUSEADDR = 2;
const AS_SYSTEMD = ['sh', '-c', 'LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=gateway exec "$@"', 'sh'];

/**
 * If `hasSocket` is false, the node and the standby open the port themselves, as in Kubernetes. Resolves once the
 * standby is running.
 */
export async function createStandbyHost(
  cluster: Cluster,
  name: string,
  { hasSocket = true }: { readonly hasSocket?: boolean } = {},
): Promise<StandbyHost> {
  const directory = join(cluster.root, `${name}-standby`);
  await mkdir(directory);
  const port = await findFreePort();
  const url = `http://127.0.0.1:${port}`;
  const env = { ...process.env, QUARRY_STANDBY_DIRECTORY: directory };
  const descriptors = hasSocket ? [listenWithoutAccepting(port)] : [];
  const options = { env, descriptors, prefix: hasSocket ? AS_SYSTEMD : [] };
  const ask = async () => {
    using connection = connectToStandby(systemClock, standbyPaths(directory).socket);
    return await connection.send();
  };
  const start = async (): Promise<RunningProcess> => {
    const command = [process.execPath, ...daemonFlags, daemonScript, 'standby'];
    const started = startProcess('the standby', command, { ...options, env: { ...env, ...daemonEnvironment } });
    await Promise.race([until(async () => (await ask()) !== undefined), started.fails]);
    return started;
  };
  let standby = await start();
  return {
    port,
    url,
    standby: () => standby,
    findReason: async () => (await ask())?.reason,
    async restartStandby(): Promise<void> {
      await standby.kill();
      standby = await start();
    },
    async startNode(glanceUrl: string, flags: readonly string[] = [], logFile?: string): Promise<GatewayNode> {
      const gateway = ['--standby', '--gateway', `127.0.0.1:${port}`, '--glance', glanceUrl, '--gateway-stall', '60s'];
      return {
        ...(await cluster.startNode(name, [...gateway, ...flags], {
          ...options,
          ...(logFile && { logFile }),
        })),
        url,
      };
    },
    run: (...args: string[]) => runQuarry([...args, '--data', join(cluster.root, name)], { env }),
    async [Symbol.asyncDispose](): Promise<void> {
      await standby.kill();
      for (const fd of descriptors) closeSync(fd);
    },
  };
}

/** Listens through libc, because a Node.js server would accept the connections itself. */
function listenWithoutAccepting(port: number): number {
  const address = Buffer.alloc(16);
  address.writeUInt16LE(AF_INET);
  address.writeUInt16BE(port, 2);
  address.set([127, 0, 0, 1], 4);
  const fd = callLibc('int socket(int, int, int)', AF_INET, SOCK_STREAM_CLOEXEC, 0);
  // systemd sets this option too. Without it, an earlier server's connections in TIME_WAIT make `bind` fail.
  const enabled = Int32Array.of(1);
  callLibc('int setsockopt(int, int, int, void *, int)', fd, SOL_SOCKET, SO_REUSEADDR, enabled, enabled.byteLength);
  callLibc('int bind(int, void *, int)', fd, address, address.length);
  callLibc('int listen(int, int)', fd, 4096);
  return fd;
}
