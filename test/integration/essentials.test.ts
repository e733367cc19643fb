// Smoke tests with real daemons: a download, a crash and an unauthenticated peer. Although these are integration tests,
// `npm test` runs them too.
import { existsSync } from 'node:fs';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage, type FetchToFileReport } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { changeLimits } from '../../packages/daemon/src/control/control-api.ts';

const IMAGE_BYTES = 24e6;

let cluster: Cluster;
let seeder: Member;
const content = createSeededRandom(3).bytes(IMAGE_BYTES);
const at = (...path: string[]): string => join(cluster.root, ...path);
const isWhole = async (path: string): Promise<boolean> => Buffer.compare(await readFile(path), content) === 0;
const joining = (): string[] => ['--bootstrap', seeder.address];

beforeAll(async () => {
  cluster = await createCluster();
  await mkdir(at('store'));
  await writeFile(at('store', 'disk.raw'), content);
  seeder = await cluster.startSeeder([at('store')]);
});
afterAll(() => cluster?.stop());

test('a node downloads an identical image from a seeder, and finds no corruption in its cache', async () => {
  const node = await cluster.startNode('node', joining());
  const socket = ['--socket', join(node.directory, 'control.sock')];
  expect(await cluster.run('fetch', 'disk.raw', at('disk.raw'), ...socket)).toMatchObject({ code: 0, err: '' });
  expect(await isWhole(at('disk.raw'))).toBe(true);
  expect((await cluster.run('doctor', '--quick', '--verify', '--verbose', ...socket)).out).toContain(
    '0 corrupt chunks',
  );
});

test.each(['SIGKILL', 'SIGTERM'] as const)(
  'a node that receives %s during a download completes the download after a restart',
  async (signal) => {
    const destination = at(`after-${signal}.raw`);
    const request = { image: 'disk.raw', destination };
    // The download takes a minute at this rate, and the node is killed after it receives the first piece.
    await seeder.client.call(changeLimits, { uploadBytesPerSecond: IMAGE_BYTES / 60 });
    const victim = await cluster.startNode(`victim-${signal}`, joining());
    const { promise: received, resolve } = Promise.withResolvers<void>();
    const download = fetchImage(victim.client, request, {
      onProgress: ({ doneBytes }) => void (doneBytes > 0 && resolve()),
    });
    const outcome = expect(download).rejects.toThrow();
    await received;
    await victim.kill(signal);
    await outcome;

    await seeder.client.call(changeLimits, { uploadBytesPerSecond: null });
    const restarted = await cluster.startNode(`victim-${signal}`, joining());
    const socket = join(restarted.directory, 'control.sock');
    const { code, out } = await cluster.run('fetch', 'disk.raw', destination, '--json', '--socket', socket);
    expect(code).toBe(0);
    // SIGKILL can lose all received data, because it may not have been written to disk yet.
    if (signal === 'SIGTERM') expect((JSON.parse(out) as FetchToFileReport).bytesBySource.local).toBeGreaterThan(0);
    expect(await isWhole(destination)).toBe(true);
  },
);

test('a node with a different cluster key cannot download an image', async () => {
  await cluster.run('key', at('other.key'));
  const own = ['--cluster-key-file', at('other.key'), '--give-up', '3s'];
  const outsider = await cluster.startNode('outsider', [...own, ...joining()]);
  const outcome = await cluster.run('fetch', 'disk.raw', at('stolen.raw'), '--data', outsider.directory);
  expect([3, 4]).toContain(outcome.code);
  expect(existsSync(at('stolen.raw'))).toBe(false);
});
