// A node that waits while another one reads an image from its origin.
import { domain, publicDomain } from '@quarry/content';
import type { FinishedPack, ImageReads } from '@quarry/content';
import { CodedError } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { awaitClaim, OWN_CLAIM } from '../src/resolving/await-claim.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import type { FetchNode } from '../../image/test/support/fetch-node.ts';
import { image, opened, originWith, seederOf, settle, targetOf } from './support/open-images.ts';
import { collect } from '../../image/test/support/streams.ts';
import { anyRef } from '../../image/test/support/test-node.ts';
import { createTurns } from './support/turns.ts';

/** The node waits for a reader that has finished these packs, until it has found the image. */
async function waitFor(node: FetchNode, packs: readonly FinishedPack[], owner = publicDomain): Promise<void> {
  const found = new AbortController();
  const reads: ImageReads = {
    ...createTurns(),
    awaitTurn(_, { signal, onPack }) {
      for (const pack of packs) onPack(pack);
      return new Promise((_resolve, reject) => {
        signal.addEventListener('abort', () => reject(signal.reason), { once: true });
      });
    },
  };
  const waiting = awaitClaim({ ...node, reads }, { ...targetOf(image), domain: owner }, { signal: found.signal });
  await settle();
  found.abort(new Error('found'));
  await expect(waiting).rejects.toThrow('found');
}

const packsOf = ({ peers }: FetchNode): FinishedPack[] =>
  peers.flatMap(({ store }) => Array.from(store.inventory(), ({ pack }) => ({ id: pack, secret: undefined })));

test('has the chunks when the image is published, and then remembers the image', async () => {
  const reader = await seederOf(image);
  const node = createFetchNode(reader, [reader]);
  await waitFor(node, packsOf(node));
  const stream = await opened(node, targetOf(image));
  expect((await collect(stream.bytes)).equals(image)).toBe(true);
  expect(stream.bytesBySource()).toEqual({ local: image.length, peer: 0, seeder: 0, origin: 0 });
  expect(await node.catalog.findRecords(anyRef)).toHaveLength(1);
  expect(stream.found && (await node.catalog.findManifest(stream.found.manifest.id))).toBeDefined();
});

test('takes no pack of another project, whatever the reader says', async () => {
  const secret = new Uint8Array(32);
  const node = createFetchNode(await seederOf(image), [await seederOf(image)]);
  const [pack] = packsOf(node);
  const descriptor = pack && (await node.swarm.findDescriptor(pack.id));
  if (!pack || !descriptor) throw new Error('the reader has a pack');
  const ofOthers = { ...descriptor, domain: domain('project:other') };
  const swarm = { ...node.swarm, findDescriptor: async () => ofOthers };
  await waitFor({ ...node, swarm }, [{ ...pack, secret }], domain('project:own'));
  expect([...node.store.inventory()]).toEqual([]);
});

test('a node that gets no origin budget lets another node have its turn', async () => {
  const node = createFetchNode(await seederOf(image), []);
  const turns = createTurns();
  const isPaused = { now: true };
  const openOriginRead: ImageReads['openOriginRead'] = (options) =>
    isPaused.now
      ? new Promise((_, reject) => options?.signal?.addEventListener('abort', () => reject(options.signal?.reason)))
      : turns.openOriginRead(options);
  const target = targetOf(image);
  const { signal } = new AbortController();
  const options = { origin: originWith(image), ingestInto: publicDomain };
  const waiting = opened({ ...node, reads: { ...turns, openOriginRead } }, target, options);
  await settle();
  const other = turns.awaitTurn(target, { signal, onPack: () => {}, arrivedBytes: () => 0 });
  await node.clock.advance(60_000);
  const turn = await other;
  isPaused.now = false;
  turn.end({ isPublished: false });
  await node.clock.advance(20_000);
  expect((await collect((await waiting).bytes)).equals(image)).toBe(true);
  expect(turns.figures).toEqual({ turns: 3, budgetedBytes: image.length, openReads: 0 });
});

test('a node without room takes no claim, and waits for no reader', async () => {
  const turns = createTurns();
  const node = { ...createFetchNode(await seederOf(image), []), reads: turns, hasRoom: async () => false };
  const options = { origin: originWith(image), ingestInto: publicDomain };
  const streams = await Promise.all([1, 2].map(() => opened(node, targetOf(image), options)));
  for (const { bytes } of streams) expect((await collect(bytes)).equals(image)).toBe(true);
  expect(turns.figures).toEqual({ turns: 0, budgetedBytes: 2 * image.length, openReads: 0 });
});

test('a node stops waiting for a reader when its disk turns out to be full', async () => {
  const node = createFetchNode(await seederOf(image), [await seederOf(image)]);
  const swarm = { ...node.swarm, fetch: () => Promise.reject(new CodedError('STORE_DISK_FULL', 'full')) };
  const awaitTurn: ImageReads['awaitTurn'] = (_, { signal, onPack }) => {
    for (const pack of packsOf(node)) onPack(pack);
    return new Promise((_resolve, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
  };
  const deps = { ...node, swarm, reads: { ...createTurns(), awaitTurn } };
  expect(await awaitClaim(deps, targetOf(image), new AbortController())).toBe(OWN_CLAIM);
});
