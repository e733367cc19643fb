// A malicious host tries to slow down another host's download. The tests count bytes to check that the tracker
// reassigns the work. The nodes have long timeouts, so any read from Glance means that the tracker has failed.
import { randomBytes } from 'node:crypto';
import { segmentCount } from '@quarry/content';
import { findMissingForFuse, until, type GatewayNode } from '@quarry/rig';
import { segmentChannel } from '@quarry/tracker/decisions';
import { afterAll, afterEach, beforeAll, describe, test } from 'vitest';
import { listBans } from '../../packages/daemon/src/control/control-api.ts';
import { readLazy } from '../../packages/files/test/lazy/read-lazy.ts';
import { describeIf } from '../setup/describe-with.ts';
import { openLazyBase, rawImageOf } from './support/lazy-bases.ts';
import { downloadsCorrectly, hasMembers, originBytesOf, statusOf } from './support/daemon-steps.ts';
import { needOf, noUpdate, pretendToRead, range, serveAt } from './support/hostile-acts.ts';
import { startAttackedSite, type AttackedSite } from './support/hostile-host.ts';
import { readPublicMetadata } from './support/hostile-queries.ts';
import { newImage } from './support/small-glance.ts';

const image = rawImageOf(randomBytes(16 * 2 ** 20));
const other = newImage(16);

let site: AttackedSite;
const nodes: GatewayNode[] = [];
beforeAll(async () => {
  site = await startAttackedSite([image], { flags: ['--raw-images', 'true'] });
});
afterEach(async () => {
  await Promise.all([site.hostile.close(), ...nodes.splice(0).map((node) => node.kill())]);
  await hasMembers(site.seeder, 1);
});
afterAll(() => site?.stop());

/** Starts a node with an empty cache, for the current test only. */
async function startNode(...flags: string[]): Promise<GatewayNode> {
  const node = await site.startNode(randomBytes(4).toString('hex'), flags);
  nodes.push(node);
  return node;
}

/** Starts a node, and prepares a malicious host that holds the image and sends it at `bytesPerSecond`. */
async function prepare(bytesPerSecond: number, { bytes = image.bytes } = {}) {
  const world = { seeder: site.seeder, hostile: site.hostile };
  const victim = await startNode();
  const scout = await world.hostile.start();
  const { pack, descriptor } = await readPublicMetadata(scout, world.seeder, image);
  const { serve, sent } = serveAt(bytesPerSecond, descriptor, bytes);
  const segments = range(segmentCount(descriptor.chunkCount));
  const join = () => world.hostile.join(world.seeder, { serve });
  return {
    ...world,
    victim,
    scout,
    pack,
    segments,
    sent,
    join,
    joinAsHolder: async () => {
      const host = await join();
      host.update(segmentChannel, { ...noUpdate, holdings: [{ pack, whole: segments, partial: [] }] });
      await host.sync();
      return host;
    },
  };
}

describe('a malicious source', () => {
  test.for([0, 30e3, 600e3])('replaces a source that sends %i bytes per second', async (rate, { expect }) => {
    const world = await prepare(rate);
    await world.joinAsHolder();
    expect(await downloadsCorrectly(world.victim, image)).toBe(true);
    expect(world.sent.requests).toBeGreaterThan(0);
    expect(world.sent.bytes).toBeLessThan(image.bytes.length);
    expect(await originBytesOf(world.victim)).toBe(0);
  });

  test('assigns little work to a source that is ten times slower than another', async ({ expect }) => {
    const world = await prepare(300e3);
    expect(await downloadsCorrectly(await startNode('--upload-rate', '3MB/s'), image)).toBe(true);
    await world.joinAsHolder();
    expect(await downloadsCorrectly(world.victim, image)).toBe(true);
    // On a busy machine, the tracker may drop the slow host before any request reaches it.
    expect(world.sent.bytes).toBeLessThan(image.bytes.length / 4);
    expect(await originBytesOf(world.victim)).toBe(0);
  });

  test('bans a source that sends corrupt data, and forwards none of that data to Nova', async ({ expect }) => {
    const world = await prepare(50e6, { bytes: other.bytes });
    const { peer } = await world.joinAsHolder();
    expect(await downloadsCorrectly(world.victim, image)).toBe(true);
    expect(await world.victim.client.call(listBans)).toMatchObject([{ peer }]);
    expect(await originBytesOf(world.victim)).toBe(0);
  });
});

describe('a malicious reader', () => {
  test.for<[string, (ms: number) => number]>([
    ['no progress', () => 0],
    ['fast progress', (ms) => ms],
    ['progress that never completes', (ms) => Math.min(999, 500 + ms / 200)],
  ])(
    'replaces a reader that forwards nothing from the seeder while reporting %s',
    async ([, permilleAt], { expect }) => {
      const world = await prepare(0);
      const host = await world.join();
      const streams = pretendToRead(host, permilleAt);
      host.update(segmentChannel, { ...noUpdate, needs: [needOf(world.pack, world.segments)] });
      await until(() => streams.size > 0);
      expect(await downloadsCorrectly(world.victim, image)).toBe(true);
      expect(await originBytesOf(world.victim)).toBe(0);
    },
  );

  test('does not wait for a reader that fakes a slow stream from Glance', async ({ expect }) => {
    const world = await prepare(0);
    const host = await world.join();
    host.update(
      segmentChannel,
      { ...noUpdate, needs: [needOf(world.pack, [0])] },
      {
        ...noUpdate,
        progress: [{ pack: world.pack, segment: 0, source: undefined, isWhole: false, permille: 500 }],
      },
    );
    const invented = { pack: world.pack, segment: 0, source: undefined, isWhole: false };
    pretendToRead(host, (ms) => Math.min(999, 500 + ms / 250), [invented]);
    expect(await downloadsCorrectly(world.victim, image)).toBe(true);
    expect(await originBytesOf(world.victim)).toBe(0);
  });

  test('does not suspend an honest host when one reader reports corrupt data from many addresses and sessions', async ({
    expect,
  }) => {
    const world = await prepare(0);
    const honest = await startNode();
    expect(await downloadsCorrectly(honest, image)).toBe(true);
    const { credentials } = world.scout;
    await world.scout.network.close();
    for (const address of ['127.0.0.2', '127.0.0.3', '127.0.0.4']) {
      const host = await world.hostile.join(world.seeder, { credentials, address });
      let hasAccused = false;
      host.onNotice(segmentChannel, ({ assigned }) => {
        const accused = assigned.filter(({ source }) => source === honest.id);
        if (accused.length === 0) return;
        hasAccused = true;
        const ended = accused.map((one) => ({ ...one, outcome: 'corrupt' as const }));
        host.update(segmentChannel, { ...noUpdate, ended, needs: [needOf(world.pack, [])] });
      });
      host.update(segmentChannel, { ...noUpdate, needs: [needOf(world.pack, world.segments)] });
      await until(() => hasAccused);
      await host.sync();
      await host.network.close();
    }
    expect(await downloadsCorrectly(world.victim, image)).toBe(true);
    expect(JSON.stringify((await statusOf(world.seeder)).offenders)).not.toContain(honest.id);
    expect((await statusOf(honest)).network.bulk.sentBytes).toBeGreaterThan(image.bytes.length / 2);
  });
});

describeIf(findMissingForFuse(), 'a malicious source for a lazy file', () => {
  test('completes every guest read although a silent source reconnects after each request', async ({ expect }) => {
    const world = await prepare(0);
    // The rate limit keeps the image incomplete, so every read needs a source.
    const guest = await site.startLazyHost('guest', ['--download-rate', '100kB/s']);
    nodes.push(guest.node());
    const { socket, name } = await openLazyBase(guest, image.id);
    const { credentials } = world.scout;
    await world.scout.network.close();
    let requests = 0;
    for (const round of range(6)) {
      const host = await world.hostile.join(world.seeder, { credentials, address: `127.0.0.${2 + round}` });
      host.update(segmentChannel, {
        ...noUpdate,
        holdings: [{ pack: world.pack, whole: world.segments, partial: [] }],
      });
      await host.sync();
      const first = image.bytes.length - (round + 1) * 2 ** 21;
      const bytes = await readLazy(socket, { name, offset: first, length: 4096 });
      expect(image.bytes.subarray(first, first + 4096).equals(bytes)).toBe(true);
      requests += host.dataRequests.length;
      await host.network.close();
    }
    expect(requests).toBeGreaterThan(0);
    expect(await originBytesOf(guest.node())).toBe(0);
  });
});
