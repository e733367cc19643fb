// Tests that `quarry explain` identifies faults injected into real daemons.
import { execFile } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import {
  createCluster,
  daemonScript,
  nodeCommand,
  runInProcess,
  startGatewayNode,
  startGlanceSeeder,
  type Cluster,
  type Member,
} from '@quarry/rig';
import type { DownloadExplanation, DownloadSummary } from '@quarry/summaries';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { diskBytes } from './support/disk-bytes.ts';
import { newImage, startSmallGlance } from './support/small-glance.ts';
import { writeCorruptingDaemon, writeSlowDisk } from './support/inject-fault.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { changeLimits, showMetrics } from '../../packages/daemon/src/control/control-api.ts';

const MIB = 2 ** 20;
/** At this size, each injected fault adds four seconds, far more than the download itself takes on a busy machine. */
const IMAGE_BYTES = 4 * MIB;
/** On a busy machine, a daemon would rightly blame the CPUs. Without these files, it sees only the injected faults. */
const WITHOUT_SCHEDULER_STATISTICS = `--import=data:text/javascript,${encodeURIComponent(`
  const fs = process.getBuiltinModule('fs');
  const { readFileSync } = fs;
  fs.readFileSync = (path, ...rest) => (String(path).endsWith('/schedstat') ? '' : readFileSync(path, ...rest));
  process.getBuiltinModule('module').syncBuiltinESMExports();`)}`;

let cluster: Cluster;
let seeder: Member;
const at = (...path: string[]): string => join(cluster.root, ...path);
const quarry = (member: Member, ...args: string[]): ReturnType<typeof runInProcess> =>
  runInProcess([...args, '--json', '--socket', join(member.directory, 'control.sock')]);

async function explain(member: Member, what: string): Promise<DownloadExplanation> {
  const outcome = await quarry(member, 'explain', what);
  expect(outcome).toMatchObject({ code: 0, err: '' });
  return JSON.parse(outcome.out) as DownloadExplanation;
}

const start = (name: string, flags: readonly string[] = [], command?: readonly string[]): Promise<Member> =>
  cluster.startNode(name, ['--bootstrap', seeder.address, ...flags], command && { command });
const fetchTo = (member: Member, image: string): Promise<unknown> =>
  fetchImage(member.client, { image, destination: join(member.directory, image) });
const nameOf = ({ address }: Member): string => `${hostname()}:${address.split('/')[4]}`;
const sumOf = ({ waits }: DownloadExplanation): number => waits.reduce((sum, { ms }) => sum + ms, 0);

beforeAll(async () => {
  cluster = await createCluster({ nodeOptions: [WITHOUT_SCHEDULER_STATISTICS] });
  await mkdir(at('store'));
  const random = createSeededRandom(71);
  for (const name of ['disk', 'link', 'corrupted', 'origin', 'limited'])
    await writeFile(at('store', name), diskBytes(random, IMAGE_BYTES));
  seeder = await cluster.startSeeder([at('store')]);
});
afterAll(() => cluster.stop());

test('explain identifies a slow disk', async () => {
  const node = await start('slow-disk', [], [await writeSlowDisk(at('slow-disk.mjs'), MIB)]);
  await fetchTo(node, 'disk');
  const explanation = await explain(node, 'disk');
  expect(explanation.cause).toContain('slow disk on this host');
  expect(sumOf(explanation)).toBeCloseTo(explanation.durationMs, -1);
  await node.kill();
});

test('explain identifies a local rate limit when run on the host, on a trusted seeder, or after a restart', async () => {
  const node = await start('slow-link', ['--download-rate', '1MiB/s']);
  await fetchTo(node, 'link');
  const explanation = await explain(node, 'link');
  expect(explanation).toMatchObject({ cause: 'download limit on this host (1.00 MiB/s)', bottleneck: 'other' });
  expect(explanation.bytesBySource).toEqual({ local: 0, peer: 0, seeder: IMAGE_BYTES, origin: 0 });
  expect(sumOf(explanation)).toBeCloseTo(explanation.durationMs, -1);
  expect(await explain(seeder, `link@${node.id.slice(-10)}`)).toEqual(explanation);
  const unknown = await quarry(seeder, 'explain', `missing@${node.id.slice(-10)}`);
  expect(unknown.err).toMatch(/has no record of download .*missing.*DAEMON_IMAGE_NOT_FOUND/s);
  // A node is not allowed to query another host's downloads.
  const refused = await quarry(node, 'explain', `@${seeder.id}`);
  expect(refused.code).not.toBe(0);
  expect(refused.err).toContain('DAEMON_READ_REFUSED');
  const asText = await runInProcess(['explain', explanation.fetch, '--socket', join(node.directory, 'control.sock')]);
  expect(asText.out).toContain('Main cause of the duration: download limit on this host');
  await node.kill();
  const again = await start('slow-link');
  // Compare only some fields, because the node's name includes its port, which has changed.
  expect(await explain(again, explanation.fetch)).toMatchObject({ fetch: explanation.fetch, waits: explanation.waits });
  await again.kill();
});

test('explain names the peer that sent corrupt data', async () => {
  const malicious = await start('malicious', [], [await writeCorruptingDaemon(at('malicious.mjs'))]);
  await fetchTo(malicious, 'corrupted');
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: MIB });
  const node = await start('victim');
  await fetchTo(node, 'corrupted');
  const explanation = await explain(node, 'corrupted');
  expect(explanation.cause).toBe(`corrupt data from ${nameOf(malicious)}`);
  await Promise.all([malicious.kill(), node.kill()]);
});

test('explain names the upload limit of a seeder or a peer, also behind a host that relays the data', async () => {
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: MIB });
  const [first, second, third] = await Promise.all([start('first'), start('second'), start('third')]);
  await Promise.all([fetchTo(first, 'origin'), fetchTo(second, 'origin')]);
  for (const node of [first, second]) {
    const [listed] = JSON.parse((await quarry(node, 'explain')).out) as DownloadSummary[];
    const cause = `upload limit on ${nameOf(seeder)} (1.00 MiB/s)`;
    expect(listed).toMatchObject({ image: 'origin', isOk: true, imageBytes: IMAGE_BYTES, cause, bottleneck: 'other' });
  }

  await second.kill();
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: 10_000 });
  await first.client.call(changeLimits, { uploadBytesPerSecond: 1.5 * MIB });
  await fetchTo(third, 'origin');
  const { cause, words } = await explain(third, 'origin');
  expect(cause).toBe(`upload limit on ${nameOf(first)} (1.50 MiB/s)`);
  expect(words).toContainEqual(
    expect.stringContaining(`Fix: Run "quarry limits --upload-rate RATE" on ${nameOf(first)}`),
  );
  await Promise.all([first.kill(), third.kill()]);
});

test('explain names the Glance read limit on every host that it delays', async () => {
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: null });
  const nodes = await Promise.all([start('limited-1'), start('limited-2')]);
  // The order is reported as incomplete, because the hosts of the earlier tests are offline.
  await quarry(seeder, 'limits', '--origin-rate', '1MiB/s', '--cluster');
  await Promise.all(nodes.map((node) => fetchTo(node, 'limited')));
  for (const node of nodes) {
    const explanation = await explain(node, 'limited');
    expect(explanation).toMatchObject({ cause: 'Glance read limit (1.00 MiB/s)', bottleneck: 'store' });
    expect(sumOf(explanation)).toBeCloseTo(explanation.durationMs, -1);
  }
  await quarry(seeder, 'limits', '--reset', '--cluster');
  await Promise.all(nodes.map((node) => node.kill()));
});

test('a download that reads from Glance counts no bytes for the limited seeder that it gave up on', async () => {
  const site = await createCluster();
  const image = newImage(24);
  const glance = await startSmallGlance([image]);
  onTestFinished(() => site.stop().finally(glance.stop));
  const limited = await startGlanceSeeder(site, glance.url, { flags: ['--upload-rate', '16KiB/s'] });
  await limited.seed(image.id, { getsRawImage: false });
  const node = await startGatewayNode(site, 'node', glance.url, [...limited.joining, '--gateway-stall', '3s']);
  const response = await fetch(`${node.url}/v2/images/${image.id}/file`, { headers: { 'x-auth-token': 'any' } });
  expect(image.bytes.equals(await response.bytes())).toBe(true);
  await expect.poll(async () => (await quarry(node, 'explain', image.id)).code).toBe(0);
  const { imageBytes, bytesBySource } = await explain(node, image.id);
  const metrics = await limited.member().client.call(showMetrics);
  // A seeder that is stopped gracefully would first wait for the node to finish fetching from it.
  await Promise.all([node.kill(), limited.kill()]);
  expect(imageBytes).toBe(image.bytes.length);
  expect(bytesBySource.origin).toBeGreaterThan(20 * MIB);
  expect(bytesBySource.seeder).toBeLessThanOrEqual(
    Number(/^quarry_sent_uncompressed_bytes_total (\d+)$/m.exec(metrics)?.[1]),
  );
});

test('explain reports why fetch could not write its destination file', async () => {
  await seeder.client.call(changeLimits, { uploadBytesPerSecond: null });
  const node = await start('full');
  await fetchTo(node, 'disk');
  const command = nodeCommand(daemonScript, 'fetch', 'disk', at('too-large'), '--data', node.directory);
  await expect(promisify(execFile)('sh', ['-c', 'ulimit -f 8; "$@"', 'sh', ...command])).rejects.toThrow('too large');
  await expect.poll(async () => (await explain(node, 'disk')).error).toBe('IMAGE_DESTINATION_UNUSABLE');
  expect((await explain(node, 'disk')).cause).toContain('the file is too large');
  await node.kill();
});
