// However a rehearsal ends, each host has what it had before, and what it has really downloaded meanwhile.
import { listImage } from '@quarry/download';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { rehearsePins } from '../src/cluster/rehearse-pins.ts';
import {
  CHUNK,
  createWorld,
  hang,
  imageOf,
  PACK_BYTES,
  PACK_CHUNKS,
  packId,
  wanted,
  writeChunks,
} from './pin-world.ts';
import type { Host, World } from './pin-world.ts';

const web = await imageOf('web', [0, 1, 4]);
const mail = await imageOf('mail', [0, 2, 5]);
const real = await imageOf('real', [1, 3]);

async function start() {
  const world = createWorld();
  const seeder = await world.add('seeder');
  const node = await world.add('node');
  const slow = await world.add('slow');
  slow.state.beforeFetch = hang;
  const stopping = new AbortController();
  const rehearse = (hosts: readonly Host[], deadlineMs = 3_600_000) => {
    const downloads = hosts.flatMap(({ peer: host }) =>
      [web, mail].map(({ record }, at) => ({ host, record, afterMs: 2500 * at })),
    );
    return rehearsePins(seeder, downloads, { deadlineMs, onProgress() {}, signal: stopping.signal });
  };
  return { ...world, seeder, node, slow, stopping, rehearse };
}

type Started = Awaited<ReturnType<typeof start>>;
const endings: Readonly<Record<string, (world: Started & Pick<World, 'clock'>) => Promise<unknown>>> = {
  'it is cancelled': async ({ stopping }) => stopping.abort(),
  'its deadline passes': ({ clock }) => clock.advance(100_000),
  'the seeder dies': async ({ seeder, clock }) => {
    await seeder.stop();
    await clock.advance(36_000);
  },
  'the images are deleted': ({ tombstones, clock }) => {
    tombstones.add('web').add('mail');
    return clock.advance(6000);
  },
  'the daemon stops': ({ node }) => node.stop(),
  'the store needs space': ({ node, run }) => run(node.pins().giveWay(Infinity)),
};

test.for(Object.keys(endings))('a host is as it was after %s', async (ending) => {
  const someChunks = fc.subarray([...Array(PACK_CHUNKS).keys()]);
  const before = fc.array(fc.oneof(fc.constant([]), someChunks), { minLength: 6, maxLength: 6 });
  const property = fc.asyncProperty(before, fc.boolean(), fc.boolean(), async (had, hasLazyFile, hasDownload) => {
    const world = await start();
    const { node, slow, clock } = world;
    for (const [pack, chunks] of had.entries()) if (chunks.length > 0) await writeChunks(node.store, pack, chunks);
    if (hasLazyFile) await node.store.pin([packId(2)], 'lazy');
    let expected = node.content();
    const rehearsing = world.rehearse([node, slow], 120_000);
    await clock.advance(60_000);
    expect(node.pins().list()).toMatchObject([{ state: 'complete' }, { state: 'complete' }]);
    const absent = [0, 1, 2, 4, 5].map((pack) => PACK_CHUNKS - (had[pack]?.length ?? 0));
    expect(node.state.storedChunks + node.state.unstoredChunks).toBe(absent.reduce((sum, count) => sum + count));
    if (hasDownload) {
      node.pins().noteRequested(real.record.ref);
      await node.download(real);
      expected = { ...expected, 1: [0, 1, 2, 3], 3: [0, 1, 2, 3] };
    }
    await endings[ending]?.(world);
    await clock.advance(1000);
    expect(node.content()).toEqual(expected);
    expect([...(await node.store.pins()).keys()]).toEqual(hasLazyFile ? ['lazy'] : []);
    expect(await Array.fromAsync(node.catalog.listRecords())).toHaveLength(hasDownload ? 1 : 0);
    world.stopping.abort();
    await world.run(rehearsing);
  });
  await fc.assert(property, { numRuns: 8 });
});

test('a download that began before the rehearsal keeps its packs', async () => {
  const { node, run, rehearse } = await start();
  await listImage(node, web, {});
  node.state.runningImages = [web.record.ref];
  await run(rehearse([node]));
  expect(Object.keys(node.content())).toEqual(['0', '1', '4']);
});

test('the next start removes what a killed daemon has left', async () => {
  const { seeder, node, add } = await start();
  await seeder.request(node, { add: [wanted('rehearsal', web)] });
  const sending = node.store.reference([packId(0)]);
  node.clock.after(2000, () => sending.release());
  const restarting = add('again', { store: node.store });
  await node.clock.advance(3000);
  await restarting;
  expect([node.content(), (await node.store.pins()).size]).toEqual([{}, 0]);
});

test('the next start keeps what a real download has used before the daemon was killed', async () => {
  const { seeder, node, add, run } = await start();
  await seeder.request(node, { add: [wanted('rehearsal', web), wanted('rehearsal', mail)] });
  node.pins().noteRequested(real.record.ref);
  await node.download(real);
  await run(add('again', { store: node.store, catalog: node.catalog }));
  expect(Object.keys(node.content())).toEqual(['1', '3']);
});

test('the result has the time of each download, the bytes of each host, and the hosts that did not finish', async () => {
  const { node, slow, run, rehearse, add, clock } = await start();
  const dead = await add('dead');
  await dead.stop();
  node.state.beforeFetch = () => clock.sleep(4321);
  const { tasks, received, unconfirmed } = await run(rehearse([node, slow, dead], 50_000));
  expect(tasks.map(({ state }) => state)).toEqual([
    'complete',
    'complete',
    'filling',
    'filling',
    'unreachable',
    'unreachable',
  ]);
  // This swarm has no streams, so the record blames the disk.
  const reason = 'slow disk of this host while writing the image file';
  expect(tasks.slice(0, 2)).toMatchObject([{ endMs: 4321, reason }, { endMs: 2500 + 4321 }]);
  expect(received.get(node.peer)?.peerBytes).toBe(node.state.storedChunks * CHUNK);
  expect(unconfirmed).toEqual([dead.peer]);
});

test('a host without free space refuses, and the images of one rehearsal count together', async () => {
  const { node, run, rehearse } = await start();
  node.state.freeBytes = 4 * PACK_BYTES;
  node.state.beforeFetch = () => node.clock.sleep(10_000);
  const { tasks } = await run(rehearse([node]));
  expect(tasks).toMatchObject([
    { state: 'complete' },
    { state: 'refused', reason: expect.stringContaining('evicts nothing') },
  ]);
  expect(node.content()).toEqual({});
});
