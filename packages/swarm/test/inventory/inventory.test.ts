import { packIdFrom } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { createReportMessages } from '../../src/inventory/gossip-reports.ts';
import { createHaveTable } from '../../src/inventory/have-table.ts';
import { decodeHavesMessage } from '../../src/protocol/haves-message.ts';
import type { HavesMessage } from '../../src/protocol/haves-message.ts';
import { emptyPieceSet } from '../../src/protocol/piece-set.ts';
import type { PieceSet } from '../../src/protocol/piece-set.ts';
import { protocolLimits } from '../../src/protocol/protocols.ts';

const packNo = (n: number): PackId => packIdFrom(new Uint8Array(32).fill(n & 255).fill(n >> 8, 0, 1));
const [P, Q] = [packNo(1), packNo(2)];
const [A, B] = ['a' as PeerId, 'b' as PeerId];
const some: PieceSet = { whole: Uint8Array.of(1), partial: [] };
const more: PieceSet = { whole: Uint8Array.of(3), partial: [{ piece: 2, mask: 5 }] };
const says = (sequence: number, sets: Readonly<Record<PackId, PieceSet>>, wants?: readonly string[]): HavesMessage => ({
  sequence,
  packs: Object.entries(sets).map(([pack, set]) => ({ pack: pack as PackId, set })),
  wants,
});

describe('the have table', () => {
  const create = (maxPacksPerPeer = 100) => createHaveTable({ maxPacksPerPeer });

  test('keeps the latest report of each pack, in whatever order reports arrive', () => {
    const table = create();
    expect(table.update(A, says(5, { [P]: more }), 0)).toEqual([{ pack: P, before: undefined }]);
    expect(table.update(A, says(4, { [P]: some, [Q]: some }), 1)).toEqual([{ pack: Q, before: undefined }]);
    expect(table.find(A, P)).toEqual(more);
    expect(table.update(A, says(6, { [P]: more }), 2)).toEqual([]); // no news
  });

  test('a pack that was given up does not come back by an old message', () => {
    const table = create();
    table.update(A, says(1, { [P]: some }), 0);
    expect(table.update(A, says(3, { [P]: emptyPieceSet }), 1)).toEqual([{ pack: P, before: some }]);
    expect(table.update(A, says(2, { [P]: some }), 2)).toEqual([]);
    expect([...table.holders(P)]).toEqual([]);
  });

  test('forgets what has not been repeated, and all of a member that has gone', () => {
    const table = create();
    table.update(A, says(1, { [P]: some }), 0);
    table.update(B, says(1, { [P]: some, [Q]: some }), 50);
    expect(table.expire(101, { knownMs: 100, emptyMs: 10 })).toEqual([{ peer: A, pack: P }]);
    table.update(B, says(2, { [Q]: emptyPieceSet }), 60);
    expect(table.expire(70, { knownMs: 100, emptyMs: 10 })).toEqual([]);
    expect(table.expire(71, { knownMs: 100, emptyMs: 10 })).toEqual([{ peer: B, pack: Q }]);
    table.update(B, says(3, { [Q]: some }), 80);
    expect(table.drop(B).toSorted()).toEqual([P, Q].toSorted());
    expect(table.size).toBe(0);
  });

  test('knows who wants a pack, until it says otherwise', () => {
    const table = create();
    table.update(A, says(1, {}, [P.slice(0, 16)]), 0);
    table.update(B, says(1, {}, [P.slice(0, 16), Q.slice(0, 16)]), 0);
    expect(table.wanters(P)).toEqual([A, B]);
    table.update(A, says(2, {}, []), 1);
    table.update(B, says(2, { [Q]: some }), 1); // says nothing of wants
    expect(table.wanters(P)).toEqual([B]);
  });

  test('is bounded for each member', () => {
    const table = create(3);
    const all = Object.fromEntries(Array.from({ length: 10 }, (_, i) => [packNo(i), some]));
    table.update(A, says(1, all), 0);
    expect(table.size).toBe(3);
  });

  test('is bounded for all members together, and forgets unconnected ones first', () => {
    const table = createHaveTable({ maxPacksPerPeer: 100, maxBytes: 5 * 256 });
    const isConnected = (peer: PeerId): boolean => peer === A;
    const packs = (count: number) => Object.fromEntries(Array.from({ length: count }, (_, i) => [packNo(i), some]));
    table.update(A, says(1, packs(4)), 0);
    table.update(B, says(1, packs(1)), 0);
    expect(table.tooMuch(isConnected)).toBeUndefined();
    table.update(B, says(2, {}, ['0123456789abcdef']), 0);
    expect(table.tooMuch(isConnected)).toBe(B);
    expect(table.tooMuch(() => false)).toBe(A); // it takes more
    table.drop(B);
    expect(table.tooMuch(isConnected)).toBeUndefined();
  });
});

describe('the messages about packs', () => {
  const create = () => createReportMessages({ read: (pack) => (pack === P ? more : some) }, { firstSequence: 10 });

  test('reports each changed pack once, in its current state', () => {
    const reports = create();
    for (const pack of [P, Q, P]) reports.changed(pack);
    const messages = reports.takeChanges().map(decodeHavesMessage);
    expect(messages).toEqual([
      {
        sequence: 11,
        packs: [
          { pack: P, set: more },
          { pack: Q, set: some },
        ],
        wants: undefined,
      },
    ]);
    expect(reports.takeChanges()).toEqual([]);
  });

  test('repeats its wants with the changes, for nodes that missed them', () => {
    const reports = create();
    reports.setWants([P]);
    reports.takeWants();
    expect(reports.takeChanges()).toEqual([]);
    reports.changed(P);
    expect(reports.takeChanges().map((bytes) => decodeHavesMessage(bytes).wants)).toEqual([[P.slice(0, 16)]]);
  });

  test('does not report a fetch that ended and began again between two messages', () => {
    const reports = create();
    reports.setWants([P]);
    expect(reports.takeWants()).toHaveLength(1);
    reports.setWants([]);
    expect(reports.hasNewWants).toBe(true);
    reports.setWants([P]);
    expect(reports.hasNewWants).toBe(false);
    expect(reports.takeWants()).toEqual([]);
    reports.setWants([]);
    expect(reports.takeChanges()).toHaveLength(1);
  });

  test('tells everything in bounded messages with growing numbers, and its wants with the first', () => {
    const reports = create();
    reports.setWants([P]);
    const packs = Array.from({ length: 2 * protocolLimits.maxHavesPacks + 1 }, (_, i) => packNo(i));
    const messages = reports.takeAll(packs).map(decodeHavesMessage);
    expect(messages.map(({ sequence, packs: told, wants }) => [sequence, told.length, wants?.length])).toEqual([
      [11, 256, 1],
      [12, 256, undefined],
      [13, 1, undefined],
    ]);
  });

  test('tells wants when they change, also when there are none any more', () => {
    const reports = create();
    reports.setWants([P, Q]);
    reports.setWants([P, Q]);
    expect(reports.takeWants().map((bytes) => decodeHavesMessage(bytes).wants)).toEqual([
      [P.slice(0, 16), Q.slice(0, 16)],
    ]);
    expect(reports.takeWants()).toEqual([]);
    reports.setWants([]);
    expect(reports.takeWants().map((bytes) => decodeHavesMessage(bytes).wants)).toEqual([[]]);
  });
});
