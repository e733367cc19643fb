// The commands of a seeder and a node of any build. The command line is the interface that stays the same between
// releases.
import { join } from 'node:path';
import { findFreePort, flagArgs, until, type Cluster, type RunningDaemon } from '@quarry/rig';

/** Also the names of the data directories. */
export type HostName = 'controller' | 'compute-1';

/** A command's `--json` output. Its type is what the tests check. */
export type Json = ReturnType<typeof JSON.parse>;

/** Shortly after the creation time that the fake Glance reports. With a fixed date, nothing in the data expires. */
export const WRITTEN_AT_MS: number = Date.parse('2026-11-22T08:00:00Z');
/** No other test listens on this IP address, so the ports that the frozen data remembers stay closed. */
const LISTEN = '/ip4/127.83.0.1/tcp/0';

function start(cluster: Cluster, hostName: HostName, command: string, flags: Record<string, string>) {
  const common = { data: join(cluster.root, hostName), listen: LISTEN, drain: '0s', 'min-free': '0' };
  return cluster.startCommand(hostName, [command, ...flagArgs({ ...common, ...flags })], { hostName });
}

export function startSeeder(cluster: Cluster, glanceUrl: string): Promise<RunningDaemon> {
  return start(cluster, 'controller', 'seed', { origin: 'glance', 'origin-url': glanceUrl, watch: '1h' });
}

export async function startNode(
  cluster: Cluster,
  glance: string,
  seeder?: RunningDaemon,
): Promise<RunningDaemon & { readonly url: string }> {
  const gateway = `127.0.0.1:${await findFreePort()}`;
  const flags = { gateway, glance, 'gateway-drain': '1s', ...(seeder && { bootstrap: seeder.address }) };
  // On a busy machine, a download can stall for seconds. That must not make the node fall back to Glance.
  const node = await start(cluster, 'compute-1', 'node', { ...flags, 'gateway-stall': '60s' });
  return { ...node, url: `http://${gateway}` };
}

/** Runs a command with `--json` on a host. Resolves to its result or its error. */
export async function run(cluster: Cluster, host: HostName, ...args: readonly string[]): Promise<Json> {
  const data = args[0] === 'scan' ? [] : ['--data', join(cluster.root, host)];
  const { out, err } = await cluster.runAs(host, ...args, '--json', ...data);
  return JSON.parse(out || err);
}

/** Repeats a command until its result is as wanted. */
export async function poll(
  cluster: Cluster,
  host: HostName,
  args: readonly string[],
  holds: (result: Json) => boolean,
): Promise<Json> {
  let result: Json;
  await until(async () => holds((result = await run(cluster, host, ...args)))).catch((cause: unknown) => {
    throw new Error(`quarry ${args.join(' ')} still returns ${JSON.stringify(result)}`, { cause });
  });
  return result;
}

/** Stops a daemon cleanly, so that it saves all of its state. */
export async function stop(daemon: RunningDaemon): Promise<void> {
  daemon.signal('SIGTERM');
  await daemon.ended;
}
