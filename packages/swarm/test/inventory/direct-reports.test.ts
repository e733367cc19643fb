import { packIdFrom } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { createSeededRandom, createVirtualClock } from '@quarry/runtime';
import { beforeEach, expect, test } from 'vitest';
import { createDirectReports } from '../../src/inventory/direct-reports.ts';
import type { DirectReports } from '../../src/inventory/direct-reports.ts';
import { createMemoryHub } from '../memory/memory-network.ts';
import type { MemoryNetwork } from '../memory/memory-network.ts';
import { decodeHavesMessage } from '../../src/protocol/haves-message.ts';
import { encodeHavesExchange } from '../../src/protocol/get-haves.ts';
import { protocols } from '../../src/protocol/protocols.ts';

const [P, Q] = [1, 2].map((byte) => packIdFrom(new Uint8Array(32).fill(byte))) as [PackId, PackId];
const within = (ms: number) => ({ fewMs: ms, allMs: ms });
const set = { whole: Uint8Array.of(1), partial: [] };

interface Node {
  readonly network: MemoryNetwork;
  readonly teller: DirectReports;
  /** What came here, by which way: `told` by a message of the other's, `answered` with an answer to this node's. */
  readonly heard: (readonly ['told' | 'answered', ...PackId[]])[];
  /** Answers wait for it. */
  gate: Promise<void>;
  unwanted: readonly PackId[];
}

const clock = createVirtualClock();
let a: Node;
let b: Node;

beforeEach(async () => {
  const closing = new AbortController();
  const hub = createMemoryHub({ clock, random: createSeededRandom(1) });
  const join = (name: string): Node => {
    const network = hub.join(name as PeerId, {});
    const heard: Node['heard'] = [];
    let sequence = 0;
    const teller = createDirectReports(
      {
        network,
        clock,
        random: createSeededRandom(2),
        closing: closing.signal,
        read: () => set,
        nextSequence: () => (sequence += 1),
        onListeners: () => {},
        onNews: (_, { packs }) => heard.push(['answered', ...packs.map(({ pack }) => pack)]),
      },
      { maxPacksPerPeer: 10 },
    );
    const node: Node = { network, teller, heard, gate: Promise.resolve(), unwanted: [] };
    const take = async (bytes: Uint8Array): Promise<void> => {
      heard.push(['told', ...decodeHavesMessage(bytes).packs.map(({ pack }) => pack)]);
      await node.gate;
    };
    const limit = { maxRequestBytes: 10_000 };
    network.handle(protocols.exchangeHaves, limit, async ({ peer, bytes }) => {
      await take(bytes);
      return encodeHavesExchange({ unwanted: node.unwanted, ...teller.take(peer) });
    });
    return node;
  };
  [a, b] = [join('a'), join('b')];
  await Promise.all([a.network.dial(b.network.peerId, []), clock.advance(100)]);
  a.teller.subscribe(b.network.peerId, [P, Q]);
  b.teller.subscribe(a.network.peerId, [P, Q]);
  return () => closing.abort();
});

test('the receiver of a report answers with its own changes, and need not send them', async () => {
  b.teller.changed(Q, within(500));
  a.teller.changed(P, within(100));
  await clock.advance(50);
  expect([a.heard, b.heard]).toEqual([[], []]);
  await clock.advance(2000);
  expect([a.heard, b.heard]).toEqual([[['answered', Q]], [['told', P]]]);
});

test('changes during an open report are sent together after its answer', async () => {
  let open = (): void => {};
  b.gate = new Promise((resolve) => (open = resolve));
  a.teller.changed(P, within(10));
  await clock.advance(50);
  a.teller.changed(Q, within(10));
  await clock.advance(50);
  a.teller.changed(P, within(10));
  await clock.advance(1000);
  expect(b.heard).toEqual([['told', P]]);
  open();
  await clock.advance(50);
  expect(b.heard).toEqual([
    ['told', P],
    ['told', Q, P],
  ]);
});

test('a peer gets no more reports of packs that it does not want', async () => {
  b.unwanted = [P];
  a.teller.changed(P, within(10));
  await clock.advance(50);
  expect([...a.teller.listeners(P)]).toEqual([]);
  a.teller.changed(P, within(10));
  await clock.advance(50);
  expect(b.heard).toEqual([['told', P]]);
});
