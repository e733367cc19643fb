// Hosts join under their own names, and shelve disks with markers that a test can search for.
import { randomBytes } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listHosts, showPins } from '@quarry/daemon';
import { until, type GatewayNode, type Member, type NamedNode, type SmallSiteOptions } from '@quarry/rig';
import { errorCode } from '@quarry/runtime';
import { expect } from 'vitest';
import type { Daemon } from './daemon-steps.ts';
import type { SmallGlance, Site } from './small-glance.ts';

const DISK_BYTES = 2 ** 18;
const MARK_EVERY_BYTES = 2 ** 14;

/** The seeder has a read limit, so that each host has a share of it. */
export const WITH_READ_LIMIT: SmallSiteOptions = {
  daemons: 'in-process',
  seeder: { flags: ['--drain', '0s', '--raw-images', 'false', '--origin-rate', '60MiB/s'] },
  nodeFlags: ['--drain', '0s'],
};

export async function addHost(site: Site, name: string, flags: readonly string[] = []): Promise<NamedNode> {
  expect(await site.join(name, { flags })).toMatchObject({ code: 0 });
  const host = await site.startNode(name, flags);
  await until(() => isConnected(site.seeder, host));
  return host;
}

export async function isConnected({ client }: Daemon, { id }: Daemon): Promise<boolean> {
  return (await client.call(listHosts)).some((host) => host.peer === id && host.isConnected);
}

/** Stops the host, and resolves once the seeder no longer lists it as connected. */
export async function powerOff(host: Member, seeder: Daemon): Promise<void> {
  await host.kill('SIGTERM');
  await until(async () => !(await isConnected(seeder, host)));
}

/** Uploads a shelved snapshot and resolves to its ID. Every chunk contains a marker with that ID. */
export async function upload(glance: SmallGlance, host: GatewayNode): Promise<string> {
  const id = glance.queueSnapshot();
  const body = randomBytes(DISK_BYTES);
  for (let at = 1024; at < DISK_BYTES; at += MARK_EVERY_BYTES) body.write(markOf(id), at);
  const headers = { 'content-type': 'application/octet-stream', 'x-auth-token': 'tenant' };
  const { status } = await fetch(`${host.url}/v2/images/${id}/file`, { method: 'PUT', headers, body });
  expect(status).toBe(204);
  return id;
}

/** Uploads a snapshot, and resolves to its ID once the host has pinned it. */
export async function shelve(glance: SmallGlance, host: GatewayNode): Promise<string> {
  const id = await upload(glance, host);
  await until(() => hasPinned(host, id));
  return id;
}

export async function hasPinned({ id, client }: Member, snapshot: string): Promise<boolean> {
  const { pins } = await client.call(showPins);
  return pins.some(({ host, image, state }) => host === id && image === snapshot && state === 'complete');
}

/** Returns the names of the hosts that have data from the snapshot in any file. */
export async function findOnDisks(snapshot: string, hosts: readonly NamedNode[]): Promise<string[]> {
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
