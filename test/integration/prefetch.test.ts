// Tests that a prefetch to twelve nodes sends each piece to each node once, even if its coordinator is killed. The
// nodes run in this process, and the seeder in a separate one.
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, findFreePort, until, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { diskBytes } from './support/disk-bytes.ts';
import { changeLimits, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { showWatch } from '../../packages/daemon/src/features/watch/api.ts';
import { showPins } from '../../packages/daemon/src/features/pins/api.ts';
import { removePrefetch, startPrefetch } from '../../packages/daemon/src/features/prefetch/api.ts';

const NODES = 12;
const IMAGE_BYTES = 4 * 2 ** 20;

let cluster: Cluster;
let seeder: Member;
let seederFlags: readonly string[];
let nodes: readonly Member[];
const at = (...path: string[]): string => join(cluster.root, ...path);

beforeAll(async () => {
  cluster = await createCluster({ daemons: 'in-process' });
  await mkdir(at('store'));
  await writeFile(at('store', 'base'), diskBytes(createSeededRandom(29), IMAGE_BYTES));
  const [port, bulkPort] = [await findFreePort(), await findFreePort()];
  // Use fixed ports, as in production, so that the nodes can reach the seeder again after it is killed.
  const listening = ['--listen', `/ip4/127.0.0.1/tcp/${port}`, '--bulk-listen', `/ip4/127.0.0.1/tcp/${bulkPort}`];
  seederFlags = [...listening, '--origin', 'directory', '--origin-path', at('store'), '--watch', '1h'];
  seeder = await cluster.startSeeder([], seederFlags, { hasOwnProcess: true });
  await until(async () => (await seeder.client.call(showWatch, { limit: 0 })).counts.seeded === 1);
  nodes = await Promise.all(Array.from({ length: NODES }, (_, i) => startNode(i)));
  await until(async () => (await seeder.client.call(showStatus)).members === NODES + 1);
});
afterAll(() => cluster.stop());

const startNode = (index: number) =>
  cluster.startNode(`n${index}`, ['--zone', index % 2 === 0 ? 'a' : 'b', '--bootstrap', seeder.address]);

const listPins = async () => (await seeder.client.call(showPins)).pins;
const copiedFraction = async (): Promise<number> =>
  (await listPins()).reduce((sum, { presentBytes }) => sum + presentBytes, 0) / (NODES * IMAGE_BYTES);

test('a prefetch to twelve nodes can be removed and repeated, and resumes after a seeder crash', async () => {
  const request = { images: ['base'], nodes: [], zones: [], percent: 100 };
  // At this rate, the transfers are still in progress when the prefetch is removed.
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: IMAGE_BYTES / 200 });
  expect(await seeder.client.call(startPrefetch, { ...request, watch: false })).toMatchObject({ state: 'running' });
  await until(async () => (await listPins()).filter(({ wantedBytes }) => wantedBytes > 0).length === NODES);
  expect(await copiedFraction()).toBeLessThan(0.6);
  expect(await seeder.client.call(removePrefetch, request)).toMatchObject({ unconfirmed: [], offline: [] });
  expect(await listPins()).toEqual([]);
  await until(async () => !(await anyFetches()));
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: IMAGE_BYTES / 4 });
  await seeder.client.call(startPrefetch, { ...request, watch: false });
  await until(async () => (await copiedFraction()) >= 0.5);
  await seeder.kill();
  seeder = await cluster.startSeeder([], seederFlags, { hasOwnProcess: true });
  await until(async () => (await copiedFraction()) === 1);
  const report = await seeder.client.call(startPrefetch, request);
  expect(report.state).toBe('complete');
  expect(report.coverage).toMatchObject([{ all: 1, zones: { a: 1, b: 1 } }]);

  expect(await seeder.client.call(showWatch, { limit: 0 })).toMatchObject({ counts: { seeded: 1 }, readBytes: 0 });

  const traffic = (await Promise.all(nodes.map((node) => node.client.call(showStatus)))).map(({ network }) => network);
  const received = traffic.reduce((sum, { bulk, libp2p }) => sum + bulk.receivedBytes + libp2p.receivedBytes, 0);
  // On a busy machine, the tracker replaces slow sources, so their last bytes arrive twice.
  expect(received / (NODES * IMAGE_BYTES)).toBeGreaterThanOrEqual(1);
  expect(received / (NODES * IMAGE_BYTES)).toBeLessThan(1.25);
});

async function anyFetches(): Promise<boolean> {
  const texts = await Promise.all(nodes.map((node) => node.client.call(showMetrics)));
  return texts.some((text) => !text.includes('\nquarry_fetches_active 0\n'));
}
