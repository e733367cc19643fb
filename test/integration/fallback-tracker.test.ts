// Tests real daemons that are not connected to each other, or that have lost their seeder.
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, until, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { ban, showStatus, unban } from '../../packages/daemon/src/control/control-api.ts';
import { diskBytes } from './support/disk-bytes.ts';

const IMAGE_BYTES = 2e6;

let cluster: Cluster;
let seeder: Member;
let holder: Member;
let reader: Member;
const at = (...path: string[]): string => join(cluster.root, ...path);
const start = (name: string, ...flags: string[]): Promise<Member> =>
  cluster.startNode(name, ['--bootstrap', seeder.address, ...flags]);

/** Downloads and verifies an image. Returns the number of bytes received from other nodes. */
async function fetched(node: Member, image: string): Promise<number> {
  const destination = join(node.directory, image);
  const { bytesBySource } = await fetchImage(node.client, { image, destination });
  expect(Buffer.compare(await readFile(destination), await readFile(at('store', image)))).toBe(0);
  return bytesBySource.peer;
}

beforeAll(async () => {
  cluster = await createCluster();
  await mkdir(at('store'));
  const random = createSeededRandom(11);
  for (const name of ['one', 'two', 'three']) await writeFile(at('store', name), diskBytes(random, IMAGE_BYTES));
  seeder = await cluster.startSeeder([at('store')]);
  [holder, reader] = await Promise.all([start('holder'), start('reader')]);
  for (const image of ['one', 'two', 'three']) await fetched(holder, image);
});
afterAll(() => cluster.stop());

test('a local ban blocks the data port in both directions, even though the tracker is unaware of the ban', async () => {
  for (const [image, banning, banned] of [
    ['one', reader, holder],
    ['two', holder, reader],
  ] as const) {
    await banning.client.call(ban, { peer: banned.id, reason: 'a test' });
    expect(await fetched(reader, image)).toBe(0);
    await banning.client.call(unban, { peer: banned.id });
  }
});

test('a node that crashes while the seeder is down rejoins from its saved peer list and agrees on a fallback tracker', async () => {
  const saved = ({ directory }: Member) => readFile(join(directory, 'members.json'), 'utf8').catch(() => '');
  await until(async () => (await saved(reader)).includes(holder.id) && (await saved(holder)).includes(reader.id));
  await Promise.all([seeder.kill(), reader.kill()]);
  reader = await start('reader'); // restarts on a different port
  const statuses = () => Promise.all([holder, reader].map(({ client }) => client.call(showStatus)));
  await until(async () => (await statuses()).every(({ members }) => members === 2));
  const [one, other] = (await statuses()).map(({ tracker }) => tracker);
  expect(one).toMatchObject({ isFallback: true });
  expect(other).toEqual(one);
  expect(await fetched(reader, 'three')).toBe(IMAGE_BYTES);
});
