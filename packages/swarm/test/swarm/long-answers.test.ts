// One node fetches from a seeder over a fast link, so that answers contain several pieces.
import { afterEach, expect, test } from 'vitest';
import type { PackStore } from '@quarry/content';
import { decodeAskAnswer } from '../../src/protocol/piece-messages.ts';
import { protocols } from '../../src/protocol/protocols.ts';
import { CHUNK_BYTES, createMemoryWorld, makePack, wantAll } from './memory-world.ts';
import type { MemoryWorld, TestNode } from './memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

// The last piece is short.
const image = makePack(510, 1);

/** Returns what the node has stored, and the number of pieces in each answer. */
async function fetchFrom(wrapStore = (store: PackStore): PackStore => store, downloadBytesPerSecond = Infinity) {
  world = createMemoryWorld(1);
  const seeder = await world.add('seeder', { holds: [image], options: { role: 'seeder' }, wrapStore });
  const node = await world.add('node', { bootstrap: [seeder], knows: [image], options: { downloadBytesPerSecond } });
  await world.clock.advance(3000);
  const pieces: number[] = [];
  const request = node.network.request.bind(node.network);
  const counting: TestNode['network']['request'] = async (peer, protocol, bytes, options) => {
    const answer = await request(peer, protocol, bytes, options);
    const given = protocol === protocols.ask ? decodeAskAnswer(answer) : undefined;
    if (given?.kind === 'given') pieces.push(1 + given.more);
    return answer;
  };
  Object.assign(node.network, { request: counting });
  const report = await world.until(node.swarm.fetch(wantAll([image])), 60_000);
  const stored = await node.store.readChunks(image.descriptor.id, 0, image.descriptor.chunkCount);
  return { isRight: Buffer.compare(stored, image.bytes) === 0, pieces, report, node };
}

test('every byte arrives once, in far fewer answers than pieces', async () => {
  const { isRight, pieces, report } = await fetchFrom();
  expect(isRight).toBe(true);
  expect(report.bytesBySource).toMatchObject({ seeder: image.bytes.length, local: 0 });
  expect(pieces.length).toBeLessThan(image.descriptor.pieceCount / 4);
});

test('a wrong bit in the last piece of an answer is not stored, and the seeder is asked again', async () => {
  let flips = 0;
  const { isRight, node } = await fetchFrom((store) => ({
    ...store,
    async readChunks(pack, first, count, options) {
      const bytes = await store.readChunks(pack, first, count, options);
      if (flips > 0 || count <= image.descriptor.chunksPerPiece) return bytes;
      flips += 1;
      bytes[bytes.length - 1] = (bytes.at(-1) ?? 0) ^ 1;
      return bytes;
    },
  }));
  expect({ isRight, flips, peers: node.network.peers() }).toEqual({ isRight: true, flips: 1, peers: ['seeder'] });
});

test('a node with a low download limit gets one piece at a time, although the seeder sends fast', async () => {
  const { isRight, pieces } = await fetchFrom(undefined, 50 * CHUNK_BYTES);
  expect({ isRight, most: Math.max(...pieces) }).toEqual({ isRight: true, most: 1 });
});
