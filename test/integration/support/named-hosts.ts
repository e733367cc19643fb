// Compute hosts that join with a token under their own host names, and shelve disks with markers that a test can search
// for.
import { randomBytes } from 'node:crypto';
import { appendFile, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  createCluster,
  runQuarry,
  startGatewayNode,
  startGlanceSeeder,
  until,
  type GatewayNode,
  type Member,
  type Outcome,
} from '@quarry/rig';
import { errorCode } from '@quarry/runtime';
import { expect } from 'vitest';
import { showJoinToken, showStatus } from '../../../packages/daemon/src/control/control-api.ts';
import { listHosts } from '../../../packages/daemon/src/features/hosts/api.ts';
import { showPins } from '../../../packages/daemon/src/features/pins/api.ts';
import { startSmallGlance } from './small-glance.ts';

export const DISK_BYTES = 2 ** 18;
const MARK_EVERY_BYTES = 2 ** 14;

export interface NamedHost extends GatewayNode {
  readonly name: string;
}

interface Machine {
  /** Name of the machine's data directory. Defaults to the host name. */
  readonly disk?: string;
  readonly flags?: readonly string[];
}

export type Site = Awaited<ReturnType<typeof startSite>>;

/** Starts a Glance and a seeder with an origin rate limit. */
export async function startSite() {
  const cluster = await createCluster();
  const glance = await startSmallGlance([]);
  const seederFlags = ['--drain', '0s', '--raw-images', 'false', '--origin-rate', '60MiB/s'];
  const startSeeder = (name: string, ...flags: string[]) =>
    startGlanceSeeder(cluster, glance.url, { name, flags: [...seederFlags, ...flags] });
  const seeder = await startSeeder('seeder');
  const newToken = async (): Promise<string> => (await seeder.member().client.call(showJoinToken, {})).token;
  const list = (at = seeder) => at.member().client.call(listHosts);

  /** Runs `quarry join` as a machine with this host name. */
  const joinAs = async (name: string, { disk = name, flags = [] }: Machine = {}, token?: string): Promise<Outcome> => {
    const data = join(cluster.root, disk);
    await appendFile(`${data}.toml`, '');
    const args = ['join', token ?? (await newToken()), '--no-start', '--config', `${data}.toml`, '--data', data];
    return await runQuarry([...args, ...flags], { env: environmentOf(name) });
  };
  /** Starts a host's node, and resolves once it is connected. */
  const start = async (name: string, { disk = name, flags = [] }: Machine = {}): Promise<NamedHost> => {
    const node = await startGatewayNode(cluster, disk, glance.url, [...seeder.joining, '--drain', '0s', ...flags]);
    await until(async () => (await node.client.call(showStatus)).tracker?.isFallback === false);
    await until(async () => (await list()).some(({ peer, isConnected }) => peer === node.id && isConnected));
    return { ...node, name };
  };
  /** Uploads a shelved snapshot and resolves to its ID. Every chunk contains a marker with that ID. */
  const upload = async (host: GatewayNode): Promise<string> => {
    const id = glance.queueSnapshot();
    const body = randomBytes(DISK_BYTES);
    for (let at = 1024; at < DISK_BYTES; at += MARK_EVERY_BYTES) body.write(markOf(id), at);
    const headers = { 'content-type': 'application/octet-stream', 'x-auth-token': 'tenant' };
    const { status } = await fetch(`${host.url}/v2/images/${id}/file`, { method: 'PUT', headers, body });
    expect(status).toBe(204);
    return id;
  };
  return {
    seeder,
    startSeeder,
    newToken,
    list,
    joinAs,
    start,
    async add(name: string, machine: Machine = {}): Promise<NamedHost> {
      expect(await joinAs(name, machine)).toMatchObject({ code: 0 });
      return await start(name, machine);
    },
    /** Kills the host, and resolves once the seeder no longer lists it as connected. */
    async powerOff(host: Member): Promise<void> {
      await host.kill();
      await until(async () => !(await list()).some(({ peer, isConnected }) => peer === host.id && isConnected));
    },
    upload,
    /** Uploads a snapshot, and resolves to its ID once the host has pinned it. */
    async shelve(host: GatewayNode): Promise<string> {
      const id = await upload(host);
      await until(() => hasPinned(host, id));
      return id;
    },
    async stop(): Promise<void> {
      await cluster.stop();
      glance.stop();
    },
  };
}

/** Runs a command that must succeed, and resolves to its output. */
export async function runOn({ directory }: Pick<Member, 'directory'>, ...args: string[]): Promise<string> {
  const { code, out, err } = await runQuarry([...args, '--data', directory]);
  expect(code, `${args.join(' ')}: ${out}${err}`).toBe(0);
  return out;
}

export async function hasPinned({ id, client }: Member, snapshot: string): Promise<boolean> {
  const { pins } = await client.call(showPins);
  return pins.some(({ host, image, state }) => host === id && image === snapshot && state === 'complete');
}

/** Returns the names of the hosts that have data from the snapshot in any file. */
export async function findOnDisks(snapshot: string, hosts: readonly NamedHost[]): Promise<string[]> {
  const names = new Set<string>();
  for (const { name, directory } of hosts) if (await containsText(directory, markOf(snapshot))) names.add(name);
  return [...names];
}

async function containsText(path: string, text: string, isDirectory = true): Promise<boolean> {
  try {
    if (!isDirectory) return (await readFile(path)).includes(text);
    for (const entry of await readdir(path, { withFileTypes: true }))
      if (!entry.isSocket() && (await containsText(join(path, entry.name), text, entry.isDirectory()))) return true;
  } catch (error) {
    if (errorCode(error) !== 'ENOENT') throw error; // the daemon may delete files concurrently
  }
  return false;
}

function markOf(snapshot: string): string {
  return `private bytes of ${snapshot}`;
}

/** Returns an environment that fakes the host name for a command. A UTS namespace would require root. */
function environmentOf(name: string): NodeJS.ProcessEnv {
  const script = `process.getBuiltinModule('os').hostname = () => '${name}';
    process.getBuiltinModule('module').syncBuiltinESMExports();`;
  return { ...process.env, NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(script)}` };
}
