// The events for observers show when each piece arrived, and from where.
import { verifyPiece } from '@quarry/content';
import type { PieceSource, SourceKind } from '@quarry/content';
import { afterEach, expect, test } from 'vitest';
import { fullMask } from '../../src/scheduler/piece-masks.ts';
import type { ReceivedPiece, TransferEvent } from '../../src/transfer/transfer-events.ts';
import { CHUNK_BYTES, createMemoryWorld, isPiece, makePack, totalBytes, wantAll } from './memory-world.ts';
import type { MemoryWorld, NodeChoice, TestNode } from './memory-world.ts';

let world: MemoryWorld;
afterEach(() => world.close());

const image = makePack(256, 1); // 64 pieces of 4 chunks
const { descriptor } = image;

interface Observed extends TestNode {
  readonly events: TransferEvent[];
}

async function add(name: string, choice: NodeChoice = {}): Promise<Observed> {
  const events: TransferEvent[] = [];
  const observe = (event: TransferEvent): void => void events.push(event);
  return { ...(await world.add(name, { ...choice, observe })), events };
}

function ofKind<Kind extends TransferEvent['kind']>({ events }: Observed, kind: Kind) {
  return events.filter((event): event is TransferEvent & { kind: Kind } => event.kind === kind);
}

const presentAtMs = (node: Observed, piece: number): number =>
  ofKind(node, 'received').find((one) => one.piece === piece)?.presentAtMs ?? 0;

function expectInOrder(piece: ReceivedPiece): void {
  const { askedAtMs, firstByteAtMs = askedAtMs, wholeAtMs, verifiedAtMs, presentAtMs: endMs } = piece;
  const times = [askedAtMs, firstByteAtMs, wholeAtMs ?? verifiedAtMs, verifiedAtMs, endMs];
  expect(times.toSorted((a, b) => a - b)).toEqual(times);
}

test('an observer of a storm learns the sender and the times of each piece', async () => {
  world = createMemoryWorld(1);
  const seeder = await add('seeder', { options: { role: 'seeder' }, holds: [image] });
  const nodes: Observed[] = [];
  for (let i = 0; i < 5; i += 1) nodes.push(await add(`node-${i}`, { bootstrap: [seeder], knows: [image] }));
  await world.clock.advance(3000);
  const reports = await world.until(Promise.all(nodes.map(({ swarm }) => swarm.fetch(wantAll([image])))), 30_000);
  await world.clock.advance(1000); // the last events arrive
  const byPeer = new Map([seeder, ...nodes].map((node) => [node.peer, node]));
  for (const [i, node] of nodes.entries()) {
    const pieces = ofKind(node, 'received');
    const bytesFrom = (source: SourceKind): number =>
      pieces.reduce((sum, one) => sum + (one.source === source ? one.wireBytes : 0), 0);
    expect(new Set(pieces.map(({ piece }) => piece)).size).toBe(descriptor.pieceCount);
    expect(bytesFrom('peer')).toBeGreaterThanOrEqual(reports[i]?.bytesBySource.peer ?? NaN);
    expect(bytesFrom('seeder')).toBeGreaterThanOrEqual(reports[i]?.bytesBySource.seeder ?? NaN);
    for (const one of pieces) {
      expectInOrder(one);
      expect(one.firstByteAtMs).toBeDefined();
      const sender = byPeer.get(one.from ?? node.peer) as Observed;
      expect(one.source).toBe(sender === seeder ? 'seeder' : 'peer');
      if (sender !== seeder) expect(presentAtMs(sender, one.piece)).toBeLessThanOrEqual(one.presentAtMs);
    }
    expect(node.events.some(({ kind }) => kind === 'written')).toBe(false);
    expect(ofKind(node, 'load').some(({ unmetPieces }) => unmetPieces >= 0)).toBe(true);
  }
  expect(seeder.events.filter(({ kind }) => kind === 'sent').length).toBeGreaterThanOrEqual(descriptor.pieceCount);
});

test('an observer hears who lied, and from whom the piece came then', async () => {
  world = createMemoryWorld(2);
  const spoil = (protocol: string, answer: Uint8Array): Uint8Array =>
    isPiece(protocol) && answer.length > 100 ? answer.map((byte, i) => (i === 50 ? byte ^ 1 : byte)) : answer;
  const liar = await add('liar', { holds: [image], link: { tamper: spoil } });
  const honest = await add('honest', { holds: [image] });
  const node = await add('node', { bootstrap: [liar, honest], knows: [image] });
  await world.clock.advance(3000);
  await world.until(node.swarm.fetch(wantAll([image])), 30_000);
  const refused = ofKind(node, 'refused').filter(({ from }) => from === liar.peer);
  expect(refused.map(({ reason }) => reason)).toContain('bad');
  expect(new Set(ofKind(node, 'received').map(({ from }) => from))).toEqual(new Set([honest.peer]));
});

test('pieces from the origin have no sender, and the wait for the budget is separate from the read', async () => {
  world = createMemoryWorld(3);
  const limit = totalBytes([image]) / 4;
  const options = { originBytesPerSecond: limit, budget: { joinMs: 0 } };
  const node = await add('node', { knows: [image], options });
  await world.clock.advance(3000);
  const origin: PieceSource = {
    kind: 'origin',
    covers: () => true,
    async *readPieces(_id, wants, { onBytes } = {}) {
      for (const { piece } of wants) {
        await world.clock.sleep(5);
        onBytes?.(1);
        await world.clock.sleep(5);
        const bytes = image.bytes.subarray(piece * 4 * CHUNK_BYTES, (piece + 1) * 4 * CHUNK_BYTES);
        yield verifyPiece(descriptor, piece, fullMask(descriptor, piece), bytes);
      }
    },
  };
  await world.until(node.swarm.fetch(wantAll([image]), { lastResort: origin }), 30_000);
  const pieces = ofKind(node, 'received');
  expect(pieces).toHaveLength(descriptor.pieceCount);
  for (const one of pieces) {
    expectInOrder(one);
    expect(one).toMatchObject({ source: 'origin', from: undefined });
    const readMs = (one.wholeAtMs ?? 0) - one.askedAtMs - one.waitedMs;
    expect(readMs).toBeGreaterThanOrEqual(9.9);
    expect(readMs).toBeLessThan(11);
    expect((one.firstByteAtMs ?? 0) - one.askedAtMs - one.waitedMs).toBeLessThan(6);
  }
  expect(pieces.some(({ waitedMs }) => waitedMs > 50)).toBe(true);
});

test('an observer hears of pieces that no request brought', async () => {
  world = createMemoryWorld(4);
  const node = await add('node', { knows: [image] });
  const bytes = image.bytes.subarray(0, 4 * CHUNK_BYTES);
  await node.store.writePiece(verifyPiece(descriptor, 0, fullMask(descriptor, 0), bytes));
  expect(node.events).toEqual([{ kind: 'written' }]);
});

test('a fetch over a slow link reports bytes long before a piece is complete', async () => {
  world = createMemoryWorld(3);
  const small = makePack(4, 9); // one piece: 4 s
  const holder = await add('holder', { holds: [small], link: { upBytesPerSecond: CHUNK_BYTES } });
  const node = await add('node', { bootstrap: [holder], knows: [small] });
  await world.clock.advance(3000);
  const beganMs = world.clock.now();
  const heard: { readonly bytes: number; readonly atMs: number }[] = [];
  const onBytes = (bytes: number): void => void heard.push({ bytes, atMs: world.clock.now() - beganMs });
  await world.until(node.swarm.fetch(wantAll([small]), { onBytes }), 30_000);
  expect(heard[0]?.atMs).toBeLessThan(2500); // the hub carries two chunks at a time
  const sum = heard.reduce((all, { bytes }) => all + bytes, 0);
  expect(sum).toBeGreaterThan(0.8 * small.bytes.length);
  expect(sum).toBeLessThan(1.1 * small.bytes.length);
});

test('a fetch that receives nothing yet reports that other nodes do', async () => {
  world = createMemoryWorld(5);
  const far = makePack(4, 10); // no node has it
  const holder = await add('holder', { holds: [image] });
  const [taker, waiter] = [
    await add('taker', { bootstrap: [holder], knows: [image] }),
    await add('waiter', { bootstrap: [holder], knows: [image, far], options: { downloadBytesPerSecond: 1 } }),
  ];
  await world.clock.advance(3000);
  const heard = { image: 0, far: 0 };
  const leaving = new AbortController();
  const waits = (['image', 'far'] as const).map((name) =>
    waiter.swarm
      .fetch(wantAll([name === 'image' ? image : far]), {
        signal: leaving.signal,
        onSpread: () => void (heard[name] += 1),
      })
      .catch(() => {}),
  );
  await world.clock.advance(1000);
  expect(heard).toEqual({ image: 0, far: 0 });
  await world.until(taker.swarm.fetch(wantAll([image])), 30_000);
  await world.clock.advance(1000);
  expect(heard.image).toBeGreaterThan(0);
  expect(heard.far).toBe(0);
  leaving.abort(new Error('seen enough'));
  await Promise.all(waits);
});
