// Pieces that a seeder gave to a node and that never arrived.
import { afterEach, expect, test } from 'vitest';
import { decodeAsk } from '../../src/protocol/piece-messages.ts';
import { protocols } from '../../src/protocol/protocols.ts';
import { createMemoryWorld, LINK_BYTES_PER_SECOND, makePack, wantAll } from '../swarm/memory-world.ts';
import type { MemoryWorld, TestNode } from '../swarm/memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const image = makePack(1024, 1);

type Exchange = TestNode['network']['request'];

/** `change` stands between the node's standing asks and the seeder. */
function onAsks(
  node: TestNode,
  change: (ask: () => ReturnType<Exchange>, bytes: Uint8Array, signal: AbortSignal | undefined) => ReturnType<Exchange>,
): void {
  const request = node.network.request.bind(node.network);
  const changed: Exchange = (peer, protocol, bytes, options) => {
    const ask = (): ReturnType<Exchange> => request(peer, protocol, bytes, options);
    return protocol === protocols.ask ? change(ask, bytes, options?.signal) : ask();
  };
  Object.assign(node.network, { request: changed });
}

test('who is put off waits for nothing, and says so', async () => {
  world = createMemoryWorld(1);
  const seeder = await world.add('seeder', { holds: [image], options: { role: 'seeder' } });
  const node = await world.add('node', { bootstrap: [seeder], knows: [image] });
  await world.clock.advance(3000);
  const said: unknown[] = [];
  onAsks(node, (ask, bytes) => {
    said.push(decodeAsk(bytes).arriving);
    return ask();
  });
  seeder.swarm.setPaused(true);
  node.swarm.fetch(wantAll([image])).catch(() => {});
  await world.clock.advance(10_000);
  expect(said.length).toBeGreaterThan(3);
  expect(new Set(said)).toEqual(new Set([0]));
});

/**
 * Time in milliseconds in which four nodes fetch the image over slow links. `isLost`: the first answer with a piece
 * stops after it began.
 */
async function fetchMs({ isLost }: { readonly isLost: boolean }): Promise<number> {
  world = createMemoryWorld(1);
  const link = { upBytesPerSecond: LINK_BYTES_PER_SECOND / 10, downBytesPerSecond: LINK_BYTES_PER_SECOND / 10 };
  const seeder = await world.add('seeder', { link, holds: [image], options: { role: 'seeder' } });
  const nodes = await Promise.all(
    ['a', 'b', 'c', 'd'].map((name) => world.add(name, { link, bootstrap: [seeder], knows: [image] })),
  );
  await world.clock.advance(3000);
  let lost = 0;
  for (const node of nodes) {
    onAsks(node, async (ask, _bytes, signal) => {
      const answer = await ask();
      const isGiven = answer[0] === 0;
      if (!isLost || !isGiven || lost > 0) return answer;
      lost += 1;
      return await new Promise((_resolve, reject) => {
        signal?.addEventListener('abort', () => reject(signal.reason as Error));
      });
    });
  }
  const startMs = world.clock.now();
  await world.until(Promise.all(nodes.map(({ swarm }) => swarm.fetch(wantAll([image])))), 120_000);
  expect(lost).toBe(Number(isLost));
  const tookMs = world.clock.now() - startMs;
  await world.close();
  return tookMs;
}

test('what never came is given again while there is other work, not at the end', async () => {
  const usualMs = await fetchMs({ isLost: false });
  const tookMs = await fetchMs({ isLost: true });
  expect(tookMs).toBeLessThan(usualMs + 500);
});
