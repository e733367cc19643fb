// `GET /images/NAME` with real daemons and clients that are not ours: first without OpenStack, then with a real Glance.
import { execFile } from 'node:child_process';
import { randomBytes, randomUUID } from 'node:crypto';
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { query } from '../../packages/gateway/test/support/start-gateway.ts';
import { findFreePort } from '../../packages/storm/src/toolkit/free-port.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startCloud, type Cloud } from '../openstack/start-cloud.ts';
import { describeWith } from '../setup/describe-with.ts';
import { createCluster, type Cluster, type Member } from './support/cluster.ts';

const run = promisify(execFile);
const curl = (...words: string[]) => run('curl', ['--silent', '--fail', '--noproxy', '*', ...words]);
const SOON = { timeout: 60_000, interval: 100 };
const gatewayAt = (url: string): string[] => ['--public-images', '--gateway', new URL(url).host];
const freeUrl = async (): Promise<string> => `http://127.0.0.1:${await findFreePort()}`;
const joining = ({ address }: Member): string[] => ['--bootstrap', address];
const statusOf = async (url: string, name: string): Promise<number> => (await query(url, `/images/${name}`)).status;
const SEEDER = ['--set', 'seeder.guestViews=false', '--set', 'seeder.drainMs=0s'];

describeWith(['qemu-utils', 'qemu-block-extra'], 'public images of a directory', () => {
  const disk = Buffer.concat([randomBytes(9_000_000), Buffer.alloc(3_000_000), randomBytes(4_777_216)]);
  const ODD = 'a b%ü+.img';
  let cluster: Cluster;
  let seeder: Member;
  let node: Member;
  let [url, seederUrl, seederListen] = ['', '', ''];
  const path = (...names: string[]): string => join(cluster.root, ...names);
  const startNode = () => cluster.startNode('node', [...joining(seeder), ...gatewayAt(url)]);
  const startSeeder = () =>
    cluster.startSeeder([path('images')], [...SEEDER, ...gatewayAt(seederUrl), '--listen', seederListen]);

  beforeAll(async () => {
    cluster = await createCluster();
    await mkdir(path('images'));
    await writeFile(path('disk'), disk);
    await run('qemu-img', ['convert', '-f', 'raw', '-O', 'qcow2', path('disk'), path('images', 'disk.qcow2')]);
    const files = { 'other.raw': randomBytes(20_000_000), 'empty.img': '', [ODD]: 'odd', 'new.img': 'first version' };
    for (const [name, content] of Object.entries(files)) await writeFile(path('images', name), content);
    [seederUrl, seederListen] = [await freeUrl(), `/ip4/127.0.0.1/tcp/${await findFreePort()}`];
    seeder = await startSeeder();
    url = await freeUrl();
    node = await startNode();
    await vi.waitUntil(async () => (await statusOf(url, 'empty.img')) === 200, SOON);
  });
  afterAll(() => cluster?.stop());

  test('qemu-img converts an image that the node does not have, and explain shows it', async () => {
    const source = `driver=qcow2,file.driver=http,file.timeout=120,file.url=${url}/images/disk.qcow2`;
    const env = { ...process.env, no_proxy: '*' };
    await run('qemu-img', ['convert', '--image-opts', source, '-O', 'raw', path('converted')], { env });
    expect(disk.equals(await readFile(path('converted')))).toBe(true);
    const explain = async () => (await cluster.run('explain', '--data', node.directory)).out;
    await expect.poll(explain, SOON).toMatch(/disk.qcow2 +ordinary download/);
  });

  test('node and seeder serve each file by its name, and nothing else', async () => {
    for (const at of [url, seederUrl]) {
      for (const name of [ODD, ODD.normalize('NFD')])
        expect((await curl(`${at}/images/${encodeURIComponent(name)}`)).stdout).toBe('odd');
      for (const name of ['disk', 'guest-view:disk.qcow2', '..%2Fdisk', '%2Fetc%2Fpasswd', '%00', 'x'.repeat(999)])
        expect(await statusOf(at, name)).toBe(404);
      expect((await query(at, '/v2/images')).status).toBe(404);
    }
  });

  test('doctor finds no fault with a host that has neither Glance nor Nova', async () => {
    const { out } = await cluster.run('doctor', '--data', node.directory);
    expect(out).toMatch(/checks passed/);
    expect(out).not.toMatch(/^(WARNING|ERROR) +(glance|nova|exposure|origin)/m);
  });

  test('curl resumes after a cut connection, and after the daemon was killed', async () => {
    const [image, part] = [`${url}/images/other.raw`, path('part')];
    const resume = 'curl -s --noproxy "*" -C "$(stat -c %s "$2")" "$1" | head -c 1234567 >> "$2"';
    await writeFile(part, '');
    for (const _ of [1, 2]) await run('sh', ['-c', resume, 'sh', image, part]);
    expect(await readFile(part)).toHaveLength(2 * 1_234_567);
    await node.kill();
    node = await startNode();
    await curl('--retry', '60', '--retry-delay', '1', '-C', '-', '-o', part, image);
    expect((await readFile(part)).equals(await readFile(path('images', 'other.raw')))).toBe(true);
  });

  test('files stay while the seeder is away. Afterwards a removed one is gone, and versions are not joined', async () => {
    const tagOf = async (name: string) => (await query(url, `/images/${name}`, { method: 'HEAD' })).headers.etag ?? '';
    const [oldTag, sameTag] = [await tagOf('new.img'), await tagOf('other.raw')];
    await curl('-r', '0-4', '-o', path('half'), `${url}/images/new.img`);
    await seeder.kill();
    expect(await statusOf(url, 'new.img')).toBe(200);
    await expect.poll(() => statusOf(url, 'unknown'), SOON).toBe(503);
    expect(await statusOf(url, 'new.img')).toBe(200);

    await writeFile(path('next'), 'later edition');
    await rename(path('next'), path('images', 'new.img'));
    await rm(path('images', ODD));
    seeder = await startSeeder();
    await expect.poll(() => statusOf(url, encodeURIComponent(ODD)), SOON).toBe(404);
    expect(await tagOf('other.raw')).toBe(sameTag);
    await expect(curl('-C', '-', '-o', path('half'), `${url}/images/new.img`)).rejects.toThrow();
    expect(await readFile(path('half'), 'utf8')).toBe('first');
    const again = await query(url, '/images/new.img', { headers: { range: 'bytes=5-', 'if-range': oldTag } });
    expect([again.status, again.body.toString()]).toEqual([200, 'later edition']);
  });
});

describeWithOpenStack('public images of Glance', () => {
  let cluster: Cluster;
  let cloud: Cloud;
  let seeder: Member;
  let url: string;
  const images = new Map<string, { readonly id: string; readonly bytes: Buffer }>();
  const idOf = (key: string): string => images.get(key)?.id ?? '';

  beforeAll(async () => {
    cluster = await createCluster();
    await mkdir(join(cluster.root, 'cloud'));
    cloud = await startCloud({ dir: join(cluster.root, 'cloud') });
    const make = async (key: string, name: string, visibility: string): Promise<void> => {
      const bytes = randomBytes(200_000);
      const owner = cloud.as(visibility === 'public' ? cloud.nova : cloud.alice);
      const { id } = await owner.createImage({ name, diskFormat: 'raw', bytes, more: { visibility } });
      images.set(key, { id, bytes });
    };
    for (const visibility of ['public', 'private', 'shared', 'community']) await make(visibility, 'os/1 2', visibility);
    for (const key of ['twin', 'other twin']) await make(key, 'twin', 'public');
    for (const key of ['to community', 'to private', 'to deactivate']) await make(key, key, 'public');
    const tokenFile = join(cluster.root, 'token');
    await writeFile(tokenFile, cloud.nova.token, { mode: 0o600 });
    const origin = ['kind=glance', `url=${cloud.glance.url}`, `tokenFile=${tokenFile}`];
    // The seeder reads every image once and does not watch Glance, so its records soon are out of date.
    seeder = await cluster.startSeeder([...images.keys()].map(idOf), [
      ...SEEDER,
      ...origin.flatMap((setting) => ['--set', `origin.${setting}`]),
    ]);
    url = await freeUrl();
    await cluster.startNode('node', [...joining(seeder), ...gatewayAt(url), '--glance', cloud.glance.url]);
    await vi.waitUntil(async () => (await statusOf(url, idOf('public'))) === 200, SOON);
  });
  afterAll(async () => {
    await cloud?.stop();
    await cluster?.stop();
  });

  const answerTo = async (name: string, method: string) => {
    const { status, headers, body } = await query(url, `/images/${name}`, { method, headers: { range: 'bytes=0-9' } });
    return { status, headers: { ...headers, date: '' }, body: body.toString() };
  };
  const expectUnknown = async (name: string): Promise<void> => {
    for (const method of ['GET', 'HEAD'])
      expect(await answerTo(name, method)).toEqual(await answerTo(randomUUID(), method));
  };

  test('images of users look like unknown ones, also on a host that has them, and shadow no name', async () => {
    for (const key of ['private', 'shared', 'community']) {
      const headers = { 'x-auth-token': cloud.alice.token };
      expect((await query(url, `/v2/images/${idOf(key)}/file`, { headers })).status).toBe(200);
      await expectUnknown(idOf(key));
    }
    expect((await query(url, '/images/os/1%202')).body.equals(images.get('public')?.bytes as Buffer)).toBe(true);
    expect(await statusOf(url, 'twin')).toBe(409);
  });

  test('an image that Glance no longer shows to all is refused, although the node has it', async () => {
    const keys = ['to community', 'to private', 'to deactivate'];
    for (const key of keys) expect(await statusOf(url, idOf(key))).toBe(200);
    for (const value of ['community', 'private']) {
      const headers = {
        'x-auth-token': cloud.nova.token,
        'content-type': 'application/openstack-images-v2.1-json-patch',
      };
      const body = JSON.stringify([{ op: 'replace', path: '/visibility', value }]);
      await query(cloud.glance.url, `/v2/images/${idOf(`to ${value}`)}`, { method: 'PATCH', headers, body });
    }
    await cloud.as(cloud.nova).deactivate(idOf('to deactivate'));
    await expect.poll(() => statusOf(url, idOf('to deactivate')), SOON).toBe(404);
    for (const key of keys) for (const name of [idOf(key), encodeURIComponent(key)]) await expectUnknown(name);
  });

  test('without a seeder no image of Glance is served', async () => {
    await seeder.kill();
    await expect.poll(() => statusOf(url, idOf('public')), SOON).toBe(503);
  });
});
