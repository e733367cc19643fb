// Pieces that leave as they are kept, unhashed: what disks have changed, and who lies with that.
import { hasChunk } from '@quarry/content';
import type { PackStore } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import { protocols } from '../../src/protocol/protocols.ts';
import { CHUNK_BYTES, contentOf, createMemoryWorld, isPiece, makePack, totalBytes, wantAll } from './memory-world.ts';
import type { MemoryWorld, NodeChoice, TestNode } from './memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const image = makePack(512, 1); // 128 pieces of 4 chunks
const { descriptor } = image;
const holding: NodeChoice = { holds: [image] };
/** As long as this a piece is on the wire, however short it is, or it is a refusal. */
const PIECE_BYTES = 100;

/** A disk that has changed a bit of one chunk since it was written. */
const flippingIn =
  (chunk: number): ((store: PackStore) => PackStore) =>
  (store) => {
    const flip = (first: number, count: number, bytes: Uint8Array): void => {
      if (chunk < first || chunk >= first + count) return;
      const at = (chunk - first) * CHUNK_BYTES + 7;
      bytes[at] = (bytes[at] ?? 0) ^ 4;
    };
    return {
      ...store,
      async readStored(pack, piece, options) {
        const stored = await store.readStored(pack, piece, options);
        flip(piece * descriptor.chunksPerPiece, descriptor.chunksPerPiece, stored.bytes);
        return stored;
      },
      async readChunks(pack, first, count, options) {
        const bytes = await store.readChunks(pack, first, count, options);
        flip(first, count, bytes);
        return bytes;
      },
    };
  };

function spoilt(answer: Uint8Array): Uint8Array {
  const bytes = answer.slice();
  bytes[50] = (bytes[50] ?? 0) ^ 1;
  return bytes;
}

async function asking(...others: readonly TestNode[]): Promise<TestNode> {
  const asker = await world.add('asker', { bootstrap: others, knows: [image] });
  await world.clock.advance(3000);
  return asker;
}

const bannedBy = ({ swarm }: TestNode): string[] => swarm.status().banned.map(({ peer }) => peer);

async function expectWhole(node: TestNode): Promise<void> {
  expect(Buffer.compare(await contentOf(node.store, image), image.bytes)).toBe(0);
}

test.each(['node', 'seeder'] as const)(
  'a %s whose disk has changed a bit finds it when it is asked again, drops the chunk and is not banned',
  async (role) => {
    world = createMemoryWorld(1);
    const chunk = 5;
    const holder = await world.add('holder', { ...holding, options: { role }, wrapStore: flippingIn(chunk) });
    const asker = await asking(holder);
    const fetching = asker.swarm.fetch(wantAll([image]));
    fetching.catch(() => {});
    await world.clock.advance(5000);
    const held = holder.store.present(descriptor.id);
    expect(held && hasChunk(held, chunk)).toBe(false);
    const other = await world.add('other', { ...holding, bootstrap: [holder, asker] });
    const report = await world.until(fetching, 60_000);
    await expectWhole(asker);
    expect([bannedBy(asker), bannedBy(holder), bannedBy(other)]).toEqual([[], [], []]);
    expect(report.badChunks).toBe(0);
    expect(report.duplicateBytes).toBeGreaterThanOrEqual(descriptor.chunksPerPiece * CHUNK_BYTES);
  },
);

test('a peer that sends bad unchecked pieces costs those in flight, and must check them from then on', async () => {
  world = createMemoryWorld(2);
  let lies = 0;
  const tamper = (protocol: string, answer: Uint8Array): Uint8Array => {
    if (protocol !== protocols.uncheckedPiece || answer.length < PIECE_BYTES) return answer;
    lies += 1;
    return spoilt(answer);
  };
  const liar = await world.add('liar', { ...holding, link: { tamper } });
  const asker = await asking(liar);
  const report = await world.until(asker.swarm.fetch(wantAll([image])), 60_000);
  await expectWhole(asker);
  expect(bannedBy(asker)).toEqual([]);
  expect(lies).toBeGreaterThan(0);
  expect(lies).toBeLessThan(descriptor.pieceCount / 4);
  expect(report.duplicateBytes).toBeLessThan(totalBytes([image]) / 4);
  // A new connection does not change that.
  const liesBefore = lies;
  liar.network.hangUp(asker.peer);
  await world.clock.advance(3000);
  await asker.store.dropChunks(descriptor.id, { chunkCount: 512, bits: new Uint8Array(64).fill(255) });
  await asker.network.dial(liar.peer, []);
  await world.until(asker.swarm.fetch(wantAll([image])), 60_000);
  await expectWhole(asker);
  expect(lies).toBe(liesBefore);
});

test('a peer that sends wrong bytes for a checked request is banned, and its data is dropped', async () => {
  world = createMemoryWorld(3);
  const tamper = (protocol: string, answer: Uint8Array): Uint8Array =>
    isPiece(protocol) && answer.length >= PIECE_BYTES ? spoilt(answer) : answer;
  const liar = await world.add('liar', { ...holding, link: { tamper } });
  const honest = await world.add('honest', { ...holding, bootstrap: [liar] });
  const asker = await asking(liar, honest);
  await world.until(asker.swarm.fetch(wantAll([image])), 60_000);
  await expectWhole(asker);
  expect(bannedBy(asker)).toEqual(['liar']);
});

test('a seeder that sends bad bytes after it was told to check them is banned', async () => {
  world = createMemoryWorld(4);
  const tamper = (protocol: string, answer: Uint8Array): Uint8Array =>
    protocol === protocols.ask && answer.length >= PIECE_BYTES ? spoilt(answer) : answer;
  const liar = await world.add('liar', { ...holding, options: { role: 'seeder' }, link: { tamper } });
  const asker = await asking(liar);
  const fetching = asker.swarm.fetch(wantAll([image]));
  fetching.catch(() => {});
  await world.clock.advance(5000);
  expect(bannedBy(asker)).toEqual(['liar']);
  await world.add('honest', { ...holding, bootstrap: [asker] });
  await world.until(fetching, 60_000);
  await expectWhole(asker);
});
