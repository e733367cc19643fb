// Daemons that can be broken separately: two seeders, and compute hosts that have joined with a token under their own
// names. Each reaches Glance through its own proxy.
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, request as forward, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { showJoinToken } from '@quarry/daemon';
import { findFreePort, runInProcess, until, type Launch } from '@quarry/rig';
import { changeDisk, createDisk, createRawDisk, type Site } from '@quarry/rig/openstack';
import { expect, onTestFinished } from 'vitest';

const MIB = 2 ** 20;

export type FaultyHosts = Awaited<ReturnType<typeof startFaultyHosts>>;

/** Runs a command that must succeed, and returns its output. */
export async function runOn({ directory }: { readonly directory: string }, ...args: string[]): Promise<string> {
  const { code, out, err } = await runInProcess([...args, '--data', directory]);
  expect(code, `${args.join(' ')}: ${out}${err}`).toBe(0);
  return out;
}

export async function startFaultyHosts(site: Site) {
  const metrics = new Map<string, string>();
  const optionsOf = async (name: string) => {
    const address = `127.0.0.1:${await findFreePort()}`;
    metrics.set(name, address);
    const { url: glanceUrl, faults: glance } = await startProxy(site.glance.url);
    return { glance, glanceUrl, flags: ['--drain', '0s', '--metrics-listen', address] };
  };
  const startSeeder = async (name: string) => {
    const { glance, ...options } = await optionsOf(name);
    return { ...(await site.startSeeder({ ...options, name, launch: { hostName: name } })), glance };
  };
  const s1 = await startSeeder('s1');
  const s2 = await startSeeder('s2');
  const publish = async (bytes: number) => site.publish(await createRawDisk(site.root, randomBytes(bytes)));
  const base = await site.publish(await createDisk(site.root, 4 * MIB, [0, 2]));
  await s1.seed(base.id, { getsRawImage: true });

  /** Joins a host, which then awaits approval. */
  const addHost = async (name: string, { isGlanceDown = false, launch = {} as Launch } = {}) => {
    const { glance, ...options } = await optionsOf(name);
    glance.fails = () => isGlanceDown;
    const { token } = await s1.client.call(showJoinToken, {});
    const host = await site.startHost(name, { ...options, token, launch });
    return {
      ...host,
      glance,
      async restart(...flags: string[]): Promise<void> {
        await host.node().kill('SIGTERM');
        await host.start(flags);
      },
      /** Boots an instance from a new image. With `url`, Nova uses that endpoint instead of the gateway. */
      async boot(url = host.node().url): Promise<void> {
        await site.boot({ ...host, node: () => ({ url }) }, await publish(2 * MIB));
      },
      /** Downloads an image that is too small to be cached. */
      download: async () => site.novaOn(host).download((await publish(4096)).id, join(site.root, randomUUID())),
      /** Shelves an instance, and resolves to a function that unshelves it on this host once the snapshot is signed. */
      async shelve(): Promise<() => Promise<void>> {
        const snapshot = await site.shelve(host, await changeDisk(base.path, [2, 1]), base);
        return async () => {
          await until(async () => (await s1.hasRawImage(snapshot.id)) || (await s2.hasRawImage(snapshot.id)));
          await site.unshelve(host, snapshot, { diskBytes: 8 * MIB });
        };
      },
    };
  };
  const [c1, c2, c3, c4, c5] = await Promise.all([
    addHost('c1'),
    addHost('c2'),
    addHost('c3'),
    addHost('c4'),
    addHost('c5', { launch: { hasOwnProcess: true } }),
  ]);
  await runOn(s1, 'hosts', 'approve', '--yes', 'c1', 'c2', 'c3', 'c4', 'c5');
  return { metrics, s1, s2, c1, c2, c3, c4, c5, addHost };
}

/** Starts one host's own proxy in front of Glance, which can fail requests and misreport the time. */
async function startProxy(glanceUrl: string) {
  const faults: { fails: (request: IncomingMessage) => boolean; skewMs: number } = { fails: () => false, skewMs: 0 };
  const server = createServer((request, response) => {
    if (faults.fails(request))
      return void request.resume().once('end', () => response.writeHead(503, { 'content-type': 'text/html' }).end());
    // Without Keystone, this is the only way to show the seeders that their account can read all images.
    if (request.url?.startsWith('/v2/tasks')) return void response.end('{"tasks": []}');
    const { method, headers } = request;
    const forwarded = forward(`${glanceUrl}${request.url}`, { method, headers, agent: false }, (answer) => {
      const date = new Date(Date.now() + faults.skewMs).toUTCString();
      answer.pipe(response.writeHead(answer.statusCode ?? 502, { ...answer.headers, date }));
    });
    request.pipe(forwarded.on('error', () => response.destroy()));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, faults };
}
