// A cluster in which every host can be broken separately: a real Glance, real Nova code, two seeders, and compute hosts
// that have joined with a token under their own names. It is stopped when the test finishes.
import { randomBytes, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdir, realpath, rm, writeFile } from 'node:fs/promises';
import { createServer, request as forward } from 'node:http';
import type { IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import {
  createCluster,
  findFreePort,
  renaming,
  runQuarry,
  runToEnd,
  startGatewayNode,
  startGlanceSeeder,
  startWriter,
  until,
} from '@quarry/rig';
import { expect, onTestFinished } from 'vitest';
import { showJoinToken } from '../../../packages/daemon/src/control/control-api.ts';
import { runOn } from './named-hosts.ts';
import { startOpenStack, stoppedLater } from './start-openstack.ts';

const BASE_BYTES = 2 * 2 ** 20;

export type FaultSite = Awaited<ReturnType<typeof startFaultSite>>;

export async function startFaultSite() {
  const seederCluster = stoppedLater(await createCluster());
  const nodeCluster = stoppedLater(await createCluster());
  await rm(nodeCluster.keyFile); // a node with the cluster key has a problem
  const root = await realpath(nodeCluster.root);
  const { glance, nova, api, identity, snapshots, apiChanges } = await startOpenStack(root);
  const metrics = new Map<string, string>();
  const metricsFlags = async (name: string): Promise<string[]> => {
    const address = `127.0.0.1:${await findFreePort()}`;
    metrics.set(name, address);
    return ['--metrics-listen', address];
  };
  const startSeeder = async (name: string, joining: readonly string[]) => {
    const proxy = await startProxy(glance.url);
    const flags = [...joining, '--drain', '0s', ...(await metricsFlags(name))];
    return {
      ...(await startGlanceSeeder(seederCluster, proxy.url, {
        name,
        flags,
        launch: { hostName: name },
        token: identity.token,
      })),
      proxy,
    };
  };
  const s1 = await startSeeder('s1', []);
  const s2 = await startSeeder('s2', s1.joining);

  const upload = async (bytes: Uint8Array) => {
    const path = join(root, randomUUID());
    await writeFile(`${path}.raw`, bytes);
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', `${path}.raw`, path]);
    return path;
  };
  const publish = async (bytes: Uint8Array): Promise<string> => {
    const image = { name: 'linux', diskFormat: 'qcow2', path: await upload(bytes) } as const;
    return (await glance.createImage({ ...image, more: { visibility: 'community' } })).id;
  };
  const baseBytes = randomBytes(BASE_BYTES);
  const base = await publish(baseBytes);

  /** Joins a host, which then awaits approval. */
  const addHost = async (name: string, { isGlanceDown = false } = {}) => {
    const directory = join(root, name);
    const instances = join(root, `${name}-instances`);
    const socket = join(root, `${name}-writer`);
    const proxy = await startProxy(glance.url);
    proxy.faults.fails = () => isGlanceDown;
    await mkdir(join(instances, '_base'), { recursive: true });
    await writeFile(`${directory}.toml`, '');
    const { token } = await s1.member().client.call(showJoinToken, {});
    const joining = ['join', token, '--no-start', '--config', `${directory}.toml`, '--data', directory];
    expect(await runQuarry(joining, { env: { ...process.env, NODE_OPTIONS: renaming(name) } })).toMatchObject({
      code: 0,
    });
    const startOwnWriter = () => startWriter({ socket, instances, novaUrl: api.url }).then(stoppedLater);
    const flags = [...s1.joining, ...s2.joining, '--drain', '0s', ...(await metricsFlags(name))];
    flags.push('--unshelve-instances', instances, '--unshelve-writer', socket);
    const startNode = (novaUrl: string) =>
      startGatewayNode(nodeCluster, name, proxy.url, [...flags, '--unshelve-nova', novaUrl]);
    let writer = await startOwnWriter();
    let node = await startNode(api.url);
    const novaAt = (url = node.url) => nova.at(url, identity, { DEFAULT: { instances_path: instances } });
    return {
      directory,
      instances,
      glance: proxy.faults,
      run: (...args: string[]) => runQuarry([...args, '--data', directory]),
      kill: () => node.kill(),
      stopWriter: () => writer.stop(),
      startWriter: async () => void (writer = await startOwnWriter()),
      async restart(novaUrl = api.url): Promise<void> {
        await node.kill('SIGTERM');
        node = await startNode(novaUrl);
      },
      /** Boots an instance from a new image. With `endpoint`, Nova uses that instead of the gateway. */
      async boot(endpoint?: string): Promise<void> {
        await novaAt(endpoint).spawnDisk({ instance: randomUUID(), image: await publish(randomBytes(BASE_BYTES)) });
      },
      /** Downloads an image that is too small to be cached. */
      async download(): Promise<void> {
        await novaAt().download(await publish(randomBytes(4096)), join(root, randomUUID()));
      },
      /** Shelves an instance, and resolves to a function that unshelves it on this host once the snapshot is signed. */
      async shelve(): Promise<() => Promise<void>> {
        const instance = randomUUID();
        const path = await upload(Buffer.concat([baseBytes, randomBytes(2 ** 20)]));
        const snapshot = await novaAt().shelve({ path, base, instance, name: 'web-shelved', format: 'qcow2' });
        snapshots.set(instance, snapshot);
        return async () => {
          await until(async () => (await s1.hasRawImage(snapshot)) || (await s2.hasRawImage(snapshot)));
          await novaAt().unshelveDisk({ instance, snapshot, base, diskBytes: 4 * BASE_BYTES });
        };
      },
    };
  };
  await s1.seed(base, { getsRawImage: true });
  const [c1, c2, c3, c4, c5] = await Promise.all([
    addHost('c1'),
    addHost('c2'),
    addHost('c3'),
    addHost('c4'),
    addHost('c5'),
  ]);
  await runOn(s1, 'hosts', 'approve', '--yes', 'c1', 'c2', 'c3', 'c4', 'c5');
  return { root, glanceUrl: glance.url, novaUrl: api.url, apiChanges, metrics, s1, s2, c1, c2, c3, c4, c5, addHost };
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
