import { imageLocator } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { expect, test } from 'vitest';
import { createImageWorld, give, imageOf, never, partsOf, resolve } from './image-world.ts';

const CHUNKS = 64;

async function setUp(hosts: number) {
  const world = createImageWorld();
  const seeder = await world.add('seeder');
  const nodes = await world.addNodes(hosts);
  await world.settle();
  const sent = { descriptors: 0 };
  world.networks.onSend = (from, _, bytes) => {
    if (from === seeder.peer && Buffer.from(bytes.subarray(0, 3)).toString() === 'QPK') sent.descriptors += 1;
  };
  world.networks.dials = 0;
  return { world, seeder, nodes, sent };
}

test.each([
  [24, false],
  [40, false],
  [40, true],
])(
  'of %i concurrent hosts, 24 fetch from the seeder and the rest dial one peer each (private: %s)',
  async (hosts, isPrivate) => {
    const { world, seeder, nodes, sent } = await setUp(hosts);
    const image = imageOf('debian', { packs: 3, chunks: CHUNKS, isPrivate });
    await give(seeder, image);
    await world.settle(10);
    const { value, ms } = await world.timed(Promise.all(nodes.map((node) => resolve(node, image))));
    expect(value).toEqual(nodes.map(() => partsOf(image)));
    expect([sent.descriptors, world.networks.dials]).toEqual([24 * 3, hosts - 24]);
    expect(ms).toBeLessThan(20);
  },
);

test('an image on a single node reaches 60 hosts with one dial each, and only 24 of them dial that node', async () => {
  const { world, nodes } = await setUp(60);
  const [holder, image] = [await world.add('has'), imageOf('snapshot', { isPrivate: true })];
  await give(holder, image);
  await world.settle();
  world.networks.dials = 0;
  expect(await world.run(Promise.all(nodes.map((node) => resolve(node, image))))).toEqual(
    nodes.map(() => partsOf(image)),
  );
  expect([world.networks.dials, holder.network.peers().length]).toEqual([60, 24 + 1]);
});

test('a slow seeder serves only a limited number of hedged requests from child hosts', async () => {
  const { world, seeder, nodes, sent } = await setUp(60);
  const image = imageOf('debian', { packs: 1, chunks: CHUNKS });
  await give(seeder, image);
  const findPack = seeder.cache.findPack.bind(seeder.cache);
  let calls = 0;
  seeder.cache.findPack = (pack) => world.clock.sleep((calls += 1) <= 24 ? 900 : 0).then(() => findPack(pack));
  await world.settle(10);
  expect(await world.run(Promise.all(nodes.map((node) => resolve(node, image))))).toEqual(
    nodes.map(() => partsOf(image)),
  );
  expect(sent.descriptors).toBe(24 + 12);
});

test('a stalled parent delays its children in the distribution tree by half a second', async () => {
  const { world, seeder, nodes } = await setUp(40);
  const image = imageOf('debian', { packs: 20 });
  const hostile = world.addHostile('bad');
  await give(seeder, image);
  await world.settle();
  let requested = 0;
  for (const call of ['manifest', 'descriptor']) hostile.answer(call, () => ((requested += 1), never()));
  hostile.send({ lookups: [{ id: 1, topic: imageLocator(image.key), wants: 'few' }] });
  await world.settle(10);
  const { value, ms } = await world.timed(Promise.all(nodes.map((node) => resolve(node, image))));
  expect(value).toEqual(nodes.map(() => partsOf(image)));
  expect([requested > 0, ms < 600]).toEqual([true, true]);
});

test.each([false, true])(
  'descriptors requested without a manifest share one distribution tree (private: %s)',
  async (isPrivate) => {
    const { world, seeder, nodes, sent } = await setUp(60);
    const { descriptors } = imageOf('new', { packs: 3, chunks: CHUNKS, isPrivate });
    for (const descriptor of descriptors) {
      const { id, secret } = descriptor;
      await seeder.cache.addPack(descriptor);
      const found = await world.run(Promise.all(nodes.map(({ images }) => images.findDescriptor(id, { secret }))));
      expect(found.map((one) => one?.id)).toEqual(nodes.map(() => id));
    }
    expect([sent.descriptors, world.networks.dials]).toEqual([24 * 3, 60 - 24]);
  },
);

test('finds a pack descriptor even if the tracker learns of the pack shortly after the request', async () => {
  const { world, nodes } = await setUp(2);
  const descriptor = imageOf('new').descriptors[0] as PackDescriptor;
  world.clock.after(300, () => void nodes[0]?.cache.addPack(descriptor));
  expect((await world.run(Promise.resolve(nodes[1]?.images.findDescriptor(descriptor.id))))?.id).toBe(descriptor.id);
});

test('waits half a minute for a descriptor from a seeder with a saturated link', async () => {
  const { world, seeder, nodes } = await setUp(1);
  const image = imageOf('debian');
  await give(seeder, image);
  const findPack = seeder.cache.findPack.bind(seeder.cache);
  seeder.cache.findPack = (pack) => world.clock.sleep(30_000).then(() => findPack(pack));
  await world.settle(10);
  expect(await world.run(Promise.all(nodes.map((node) => resolve(node, image))))).toEqual([partsOf(image)]);
});
