// Whatever fault a node's cache suffers, Nova must receive the correct image and the daemon must keep running.
import { createHash, randomUUID } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { createCluster, daemonScript, findFreePort, serveGlance, type Cluster, type Member } from '@quarry/rig';
import { createLifecycle, createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';

const CODES = ['ENOSPC', 'EIO', 'EMFILE', 'EROFS'];
const [FAULTS_AT_START, FAULTS_IN_DOWNLOADS] = [12, 288];
const IMAGE_COUNT = 200;
const FOREVER = 1e9;
const random = createSeededRandom(Number(process.env.QUARRY_FAULT_SEED ?? 1));
const below = (end: number): number => Math.floor(random.next() * end);
const sha512 = (bytes: Uint8Array): string => createHash('sha512').update(bytes).digest('hex');

const lifecycle = createLifecycle();
let cluster: Cluster;
let flags: string[];
let url: string;
/** The seeder holds the images with an even index and refuses to seed the others. */
const images: { id: string; name: string; sizeBytes: number; sha512: string; visibility: 'public' }[] = [];
const readFromGlance = new Set<string>();
const at = (...path: string[]): string => join(cluster.root, ...path);

beforeAll(async () => {
  cluster = await createCluster();
  await mkdir(at('glance'));
  for (let i = 0; i < IMAGE_COUNT; i += 1) {
    const id = randomUUID();
    const bytes = Buffer.alloc(2 ** 20 + below(2 ** 20), random.bytes(4099));
    const name = i % 2 === 0 ? 'seeded' : 'refused';
    images.push({ id, name, sizeBytes: bytes.length, sha512: sha512(bytes), visibility: 'public' });
    await writeFile(at('glance', id), bytes);
  }
  const glance = await serveGlance({ token: 'token', storeDirectory: at('glance'), images }, lifecycle);
  glance.server.on(
    'request',
    ({ url = '', headers }) => void (url.endsWith('/file') && !headers.range && readFromGlance.add(url)),
  );
  await writeFile(at('token'), 'token', { mode: 0o600 });
  await writeFile(at('policy.toml'), '[[rule]]\nname = "seeded"\nnames = ["seeded"]\n');
  const seeded = images.filter(({ name }) => name === 'seeded').map(({ id }) => id);
  const origin = ['--origin', 'glance', '--origin-url', glance.url, '--origin-token-file', at('token')];
  const seeder = await cluster.startSeeder(seeded, [...origin, '--watch-policy', at('policy.toml'), '--drain', '0s']);
  const address = `127.0.0.1:${await findFreePort()}`;
  url = `http://${address}`;
  flags = ['--gateway', address, '--glance', glance.url, '--bootstrap', seeder.address];
});
afterAll(async () => {
  await cluster.stop();
  await lifecycle.close();
});

async function startNode(name: string, fault = 'EIO 0 0', more: readonly string[] = []): Promise<Member> {
  const [script, injector] = [at('daemon.mjs'), fileURLToPath(new URL('support/failing-disk.ts', import.meta.url))];
  const environment = { QUARRY_FAULT: fault, QUARRY_FAULT_LOG: at(`${name}.faults`) };
  await writeFile(script, `Object.assign(process.env, ${JSON.stringify(environment)});`);
  const node = await cluster.startNode(name, [...flags, ...more], {
    command: ['--import', script, '--import', injector, daemonScript],
  });
  onTestFinished(() => node.kill());
  return node;
}

const faultsOf = async (name: string): Promise<string[]> =>
  (await readFile(at(`${name}.faults`), 'utf8').catch(() => '')).split('\n').slice(0, -1);
const warningsOf = async (node: Member): Promise<string> =>
  (await node.client.call(showStatus, {})).warnings.map(({ message }) => message).join();

/**
 * Downloads and verifies an image with a fault injected. Returns true if the gateway read the entire image from Glance.
 */
async function download(index: number, fault: string): Promise<boolean> {
  const image = images[index % IMAGE_COUNT];
  const path = `/v2/images/${image?.id}/file`;
  readFromGlance.delete(path);
  const headers = { 'x-auth-token': 'token', 'x-fault': fault, connection: 'close' };
  const bytes = await fetch(url + path, { headers }).then((response) => response.bytes());
  expect(sha512(bytes), `image ${index} with the fault ${fault}`).toBe(image?.sha512);
  return readFromGlance.has(path);
}

test('a daemon starts despite an error injected into a random cache call', async () => {
  for (let turn = 0, count = 0; count < FAULTS_AT_START; turn += 1) {
    const node = await startNode('starting', `${CODES[count % 4]} ${below(20)} ${1 + below(3)}`);
    count = (await faultsOf('starting')).length;
    await download(below(4), 'EIO 0 0');
    await node.kill(turn % 2 === 0 ? 'SIGKILL' : 'SIGTERM');
  }
});

test('downloads from a seeder, Glance or the cache succeed despite an error injected into a random cache call', async () => {
  const node = await startNode('running');
  let next = 0;
  for (let count = 0; count < FAULTS_IN_DOWNLOADS; count = (await faultsOf('running')).length) {
    const isNew = below(2) === 0;
    const fault = `${CODES[count % 4]} ${below(isNew ? 24 : 6)} ${[1, 3, FOREVER][below(3)]}`;
    await download(isNew ? next++ : below(next), fault);
  }
  await download(0, 'EIO 0 0');
  await expect.poll(() => warningsOf(node)).not.toContain('the cache is unavailable');
});

test('a node reports a cache that cannot be opened, and recovers it with its images intact', async () => {
  const first = await startNode('returning');
  await expect.poll(() => download(0, 'EIO 0 0')).toBe(false);
  await first.kill('SIGTERM');
  const node = await startNode('returning', `EROFS 0 ${FOREVER}`);
  await download(0, `EROFS 0 ${FOREVER}`);
  expect(await warningsOf(node)).toMatch(/the cache is unavailable.*read-only/i);
  await download(0, 'EIO 0 0');
  await expect.poll(() => warningsOf(node)).not.toContain('the cache is unavailable');
  expect((await node.client.call(showStatus, {})).cache.presentBytes).toBeGreaterThan(0);
  expect(await download(0, 'EIO 0 0')).toBe(false);
});

test('a node reports and bypasses a disk that hangs in any call, and survives an exception in a timer', async () => {
  const node = await startNode('hanging', 'EIO 0 0', ['--gateway-stall', '9s']);
  for (const [index, calls] of [2, 9].entries()) {
    await download(0, 'EIO 0 0');
    await expect.poll(() => warningsOf(node)).not.toContain('the cache is unavailable');
    await download(2 * index, `HANG ${calls} ${FOREVER}`);
    await download(1, `HANG 0 ${FOREVER}`);
    await expect.poll(() => warningsOf(node)).toContain('the disk has not responded');
    expect(await download(0, `HANG 0 ${FOREVER}`)).toBe(true);
  }
  await download(0, 'THROW 0 0');
  await expect.poll(() => warningsOf(node)).toContain('failed unexpectedly');
});
