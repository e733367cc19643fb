// Answers of a seeder that contain several pieces.
import { expect, test } from 'vitest';
import type { LedgerEvent } from '../../src/scheduler/ledger-events.ts';
import { emptyMasks, fullMasks } from '../../src/scheduler/piece-masks.ts';
import { createSeederLedger } from '../../src/scheduler/seeder-ledger.ts';
import { peerId, somePack } from './packs.ts';

const pack = somePack(4096, 1); // 256 pieces of 16 chunks
const [A, B] = [peerId('a'), peerId('b')];

/** A ledger that has sent its first chunk to A in `chunkMs`, and then the rest of that piece. */
function ledgerAfter(chunkMs: number, { isPlain = true, pieceBytes = 2 ** 20 } = {}) {
  const ledger = createSeederLedger();
  const [need, have] = [fullMasks(pack), emptyMasks(pack.pieceCount)];
  let [nowMs, last] = [0, 0];
  const say = (event: LedgerEvent) => ledger.handle(event, nowMs);
  const ask = (more: Partial<LedgerEvent & { kind: 'ask' }> = {}) => {
    const entries = [{ pack: pack.id, need: need.slice(), have: have.slice() }];
    const [action] = say({
      kind: 'ask',
      ask: (last += 1),
      asker: A,
      entries,
      isLacking: false,
      isFast: true,
      distrusts: [],
      ...more,
    });
    if (action?.kind !== 'give') throw new Error('the ledger gave nothing');
    return action;
  };
  say({ kind: 'holds', pack: pack.id, masks: fullMasks(pack), isPlain, pieceBytes });
  while (need[0] !== 0) {
    const { mask, ask: id } = ask();
    nowMs += chunkMs * mask.toString(2).replaceAll('0', '').length;
    say({ kind: 'sent', ask: id });
    need[0] = (need[0] ?? 0) & ~mask;
    have[0] = (have[0] ?? 0) | mask;
  }
  return { ask, say, need, wait: (ms: number) => void (nowMs += ms), status: () => ledger.status() };
}

test.for([
  [1, 3],
  [6, 1],
  [12, 0],
] as const)('if a chunk takes %i ms to send, an answer has %i more pieces', ([chunkMs, more]) => {
  const { ask } = ledgerAfter(chunkMs);
  expect(ask()).toMatchObject({ piece: 1, mask: 0xffff, more });
  expect(ask()).toMatchObject({ piece: 2 + more, regive: undefined });
});

test('an answer with several pieces has at most 4 MiB, however large the chunks are', () => {
  expect([1.5, 2, 2.5, 4].map((mib) => ledgerAfter(1, { pieceBytes: mib * 2 ** 20 }).ask().more)).toEqual([1, 1, 0, 0]);
});

test('an answer ends before a piece that the asker does not need completely', () => {
  const { ask, need } = ledgerAfter(1);
  need[3] = 0x00ff;
  expect(ask()).toMatchObject({ piece: 1, more: 1 });
});

test('an answer has one piece for a compressed or shared pack, and for a slow or distrustful asker', () => {
  expect(ledgerAfter(1, { isPlain: false }).ask().more).toBe(0);
  expect(ledgerAfter(1).ask({ isFast: false }).more).toBe(0);
  expect(ledgerAfter(1).ask({ asker: B }).more).toBe(0);
  expect(ledgerAfter(1).ask({ distrusts: [B] }).more).toBe(0);
});

test('a node that does not take its answers holds the memory of at most four long ones', () => {
  const { ask } = ledgerAfter(1);
  expect(Array.from({ length: 6 }, () => ask().more)).toEqual([3, 3, 3, 3, 0, 0]);
});

test('all pieces of a failed answer are given again, and counted', () => {
  const { ask, say, status } = ledgerAfter(1);
  say({ kind: 'sendFailed', ask: ask().ask });
  expect(Array.from({ length: 4 }, () => ask().piece)).toEqual([1, 2, 3, 4]);
  expect(status().regives.sendFailed).toBe(4);
});

test('an answer that is still arriving is not lost, however many pieces it has', () => {
  const { ask, say, wait } = ledgerAfter(1);
  say({ kind: 'sent', ask: ask().ask });
  wait(1);
  const second = ask({ arriving: 1 });
  expect(second).toMatchObject({ piece: 5, regive: undefined });
  say({ kind: 'sent', ask: second.ask });
  expect(ask({ arriving: 1 })).toMatchObject({ piece: 1, regive: 'sendFailed' });
});
