// Tests the history entries of each kind of download with real daemons, both individually and concurrently.
import { join } from 'node:path';
import { receivedOf, totalOf } from '@quarry/content';
import { listFetches, showStatus } from '@quarry/daemon';
import {
  findMissingForFuse,
  readMetric,
  startGatewayNode,
  startSmallSite,
  type GatewayNode,
  type LazyHost,
} from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { describeIf } from '../setup/describe-with.ts';
import { hasMembers, runOn, type Daemon } from './support/daemon-steps.ts';
import { openLazyBase, rawImageOf } from './support/lazy-bases.ts';
import { bytesOf, expectSameBytesEverywhere } from './support/reported-bytes.ts';
import { startSmallGlance, type GlanceImage, type Site } from './support/small-glance.ts';

const MIB = 2 ** 20;
const random = createSeededRandom(62);

/** Returns a raw disk image with `dataMib` MiB of data and a hole. */
function diskOf(dataMib: number): GlanceImage & { readonly dataBytes: number } {
  const bytes = Buffer.concat([random.bytes(MIB), Buffer.alloc(2 * MIB), random.bytes((dataMib - 1) * MIB)]);
  return { ...rawImageOf(bytes), dataBytes: dataMib * MIB };
}

const kinds = ['gateway', 'file', 'lazy', 'prefetch'] as const;
type Kind = (typeof kinds)[number];

/** Each case lists the kinds of download that fetch the same image concurrently. */
const cases = [...kinds.map((kind) => [kind]), ['gateway', 'gateway', 'file'], [...kinds]].map((together, index) => ({
  together: together as readonly Kind[],
  disk: diskOf(2 + 3 * index),
}));
const unsigned = diskOf(3);

let site: Site;
let nodes: GatewayNode[];
let hosts: LazyHost[];

async function startHosts(): Promise<void> {
  site = await startSmallSite(await startSmallGlance([...cases.map(({ disk }) => disk), unsigned]), {
    daemons: 'in-process',
  });
  for (const { disk } of cases) await site.seeder.seed(disk.id, { getsRawImage: true });
  hosts = await Promise.all(['a', 'b'].map((name) => site.startLazyHost(name, ['--zone', name])));
  nodes = hosts.map((host) => host.node());
  for (const node of nodes) await hasMembers(node, 3);
}

async function download(node: GatewayNode, kind: Kind, { id, bytes }: GlanceImage): Promise<void> {
  const path = join(node.directory, `${kind}-${id}`);
  if (kind === 'file') await fetchImage(node.client, { image: id, destination: path });
  else if (kind === 'lazy') await openLazyBase(hosts[nodes.indexOf(node)] as LazyHost, id);
  else if (kind === 'prefetch') {
    const { zone } = await node.client.call(showStatus);
    await runOn(site.seeder, 'prefetch', id, '--zone', zone);
  } else {
    const response = await fetch(`${node.url}/v2/images/${id}/file`, { headers: { 'x-auth-token': 'any' } });
    expect(bytes.equals(await response.bytes())).toBe(true);
  }
}

async function awaitRecords(node: GatewayNode, { id }: GlanceImage, vias: readonly string[]) {
  const find = async () =>
    (await node.client.call(listFetches, {})).flatMap(({ image, via }) => (image === id ? via : []));
  await expect.poll(find).toEqual(expect.arrayContaining([...vias]));
  return (await expectSameBytesEverywhere(node)).filter(({ image }) => image === id);
}

describeIf(findMissingForFuse(), 'download history', () => {
  beforeAll(startHosts);
  afterAll(() => site?.stop());

  test.for(cases)('reports consistent byte counts and counts each received chunk once: $together', async (chosen) => {
    const { together, disk } = chosen;
    for (const node of nodes) {
      const cachedBytes = async (): Promise<number> => (await node.client.call(showStatus)).cache.presentBytes;
      const before = await cachedBytes();
      await Promise.all(together.map((kind) => download(node, kind, disk)));
      // A prefetch has nothing to download if the other downloads finish first.
      const sure = together.filter((kind) => kind !== 'prefetch' || together.length === 1);
      const records = await awaitRecords(node, disk, sure);
      expect(await cachedBytes()).toBe(before + disk.dataBytes);
      expect(receivedOf(bytesOf(records))).toBe(disk.dataBytes);
      // A download through the gateway also sends the hole to Nova.
      for (const { via, bytesBySource } of records)
        expect(totalOf(bytesBySource)).toBe(via === 'gateway' ? disk.bytes.length : disk.dataBytes);
    }
  });

  test('never records more bytes than a source sent', async () => {
    const [first, second] = nodes as [GatewayNode, GatewayNode];
    const ofFirst = bytesOf(await expectSameBytesEverywhere(first));
    const ofSecond = bytesOf(await expectSameBytesEverywhere(second));
    // When the tracker replaces a stream, some chunks can be sent by both the old and the new stream.
    const sentBy = (member: Daemon) => readMetric(member, 'quarry_sent_uncompressed_bytes_total');
    expect(ofFirst).toMatchObject({ peer: 0, origin: 0 });
    expect(ofSecond.peer).toBeGreaterThan(0);
    expect(ofSecond.peer).toBeLessThanOrEqual(await sentBy(first));
    expect(ofFirst.seeder + ofSecond.seeder).toBeLessThanOrEqual(await sentBy(site.seeder));
  });

  test('records the bytes sent by Glance on a host without a seeder', async () => {
    const isolated = await startGatewayNode(site.cluster, 'isolated', site.glance.url);
    await download(isolated, 'gateway', unsigned);
    const bytesBySource = { local: 0, peer: 0, seeder: 0, origin: unsigned.bytes.length };
    expect(await awaitRecords(isolated, unsigned, ['gateway'])).toMatchObject([{ isOk: true, bytesBySource }]);
    expect(await readMetric(isolated, 'quarry_origin_egress_bytes_total')).toBe(unsigned.bytes.length);
    expect(site.glance.readsOf(unsigned)).toBe(1);
  });
});
