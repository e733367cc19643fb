// Room goes to the newest snapshots, and is fair between projects.
import type { PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { Copy, HostRoom, Snapshot } from '../src/shelved/copy-facts.ts';
import { decideCopies } from '../src/shelved/decide-copies.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

function hostsOf(rooms: readonly number[]): HostRoom[] {
  return rooms.map((roomBytes, n) => ({
    peer: `h${n}` as PeerId,
    zone: `z${n % 3}`,
    group: 'g',
    roomBytes,
    isAvailable: true,
  }));
}

function snapshotOf(secret: string, hosts: readonly number[], facts: Partial<Snapshot> = {}): Snapshot {
  const copies = hosts.map((n): Copy => ({ host: `h${n}` as PeerId, state: 'complete' }));
  const usual = { project: 'p', bytes: 1, ageMs: HOUR_MS, group: 'g', mayAdd: true, unable: new Set<string>() };
  return { secret, copies, firstHost: copies[0]?.host, offer: 'none', ...usual, ...facts };
}

/** Applies decisions until nothing moves. A new copy is complete after one round. */
function settle(initial: readonly Snapshot[], hosts: readonly HostRoom[], wantedCopies = 2): readonly Snapshot[] {
  let snapshots = initial;
  for (let round = 0; round < 30; round += 1) {
    const changes = new Map(decideCopies(snapshots, hosts, wantedCopies).map((change) => [change.snapshot, change]));
    const isFilling = snapshots.some(({ copies }) => copies.some(({ state }) => state === 'filling'));
    if (changes.size === 0 && !isFilling) return snapshots;
    snapshots = snapshots.map((snapshot) => {
      const { add = [], remove = [] } = changes.get(snapshot) ?? {};
      const kept = snapshot.copies.filter(({ host }) => !remove.includes(host));
      const needsSource = add.length > 0 || kept.length > 0;
      if (needsSource && !kept.some(({ state }) => state === 'complete')) throw new Error('a copy has lost its source');
      const added = add.map((host): Copy => ({ host, state: 'filling' }));
      return { ...snapshot, copies: [...kept.map(({ host }): Copy => ({ host, state: 'complete' })), ...added] };
    });
  }
  throw new Error('the copies do not stop moving');
}

const countsOf = (snapshots: readonly Snapshot[]): number[] => snapshots.map(({ copies }) => copies.length);

test('from any state, the copies come to rest within the room of each host', () => {
  const facts = fc.record({
    project: fc.constantFrom('a', 'b', 'c'),
    bytes: fc.integer({ min: 0, max: 9 }),
    ageMs: fc.constantFrom(HOUR_MS, 2 * HOUR_MS, 3 * DAY_MS, 40 * DAY_MS),
  });
  const drawn = fc.array(fc.tuple(fc.uniqueArray(fc.nat(4), { minLength: 1, maxLength: 3 }), facts), {
    maxLength: 25,
    size: 'max',
  });
  const rooms = fc.array(fc.integer({ min: 1, max: 30 }), { minLength: 5, maxLength: 5 });
  fc.assert(
    fc.property(drawn, rooms, fc.nat(3), (all, sizes, wantedCopies) => {
      const hosts = hostsOf(sizes);
      const settled = settle(
        all.map(([on, more], n) => snapshotOf(`s${n}`, on, more)),
        hosts,
        wantedCopies,
      );
      expect(Math.max(0, ...countsOf(settled))).toBeLessThanOrEqual(wantedCopies);
      for (const { peer, roomBytes } of hosts) {
        const own = settled.filter(({ copies }) => copies.some(({ host }) => host === peer));
        expect(own.reduce((sum, { bytes }) => sum + bytes, 0)).toBeLessThanOrEqual(roomBytes);
      }
    }),
    { numRuns: 300 },
  );
});

test.for([
  { room: 4, expected: [2, 2, 2, 2] },
  { room: 3, expected: [2, 2, 2, 0] },
  { room: 2, expected: [2, 1, 1, 0] },
  { room: 1, expected: [2, 0, 0, 0] },
])('old snapshots go first, then spare copies, and tonight’s last: room for $room', ({ room, expected }) => {
  const snapshots = [HOUR_MS, 2 * DAY_MS, 3 * DAY_MS, 40 * DAY_MS].map((ageMs) =>
    snapshotOf(`${ageMs}`, [0, 1], { ageMs }),
  );
  expect(countsOf(settle(snapshots, hostsOf([room, room])))).toEqual(expected);
});

test('however many snapshots one project makes, and whenever, a modest one keeps two copies of tonight’s', () => {
  const shelves = fc.array(fc.tuple(fc.nat(3), fc.integer({ min: 1, max: 12 })), {
    minLength: 3,
    maxLength: 40,
    size: 'max',
  });
  fc.assert(
    fc.property(shelves, fc.uniqueArray(fc.nat(39), { maxLength: 3 }), (all, modest) => {
      let snapshots: readonly Snapshot[] = [];
      for (const [n, [host, bytes]] of all.entries()) {
        const facts = modest.includes(n) ? { project: 'modest', bytes: 2 } : { bytes };
        snapshots = settle(
          [...snapshots, snapshotOf(`s${n}`, [host], { ...facts, ageMs: HOUR_MS - n })],
          hostsOf([12, 12, 12, 12]),
        );
      }
      expect(countsOf(snapshots.filter(({ project }) => project === 'modest')).filter((count) => count !== 2)).toEqual(
        [],
      );
    }),
  );
});

test('a host that is alone in its zone gets copies of few snapshots', () => {
  const hosts = hostsOf(Array(201).fill(1000)).map((host, n) => ({ ...host, zone: n === 200 ? 'b' : 'a' }));
  const snapshots = Array.from({ length: 300 }, (_, n) => snapshotOf(`${n}`, [0]));
  const chosen = decideCopies(snapshots, hosts, 2).flatMap(({ add }) => add);
  expect(chosen.filter((peer) => peer === 'h200').length).toBeLessThan(0.08 * 300);
  expect(new Set(chosen).size).toBeGreaterThan(120);
});

test.for([4, 100])('3,000 snapshots on 1,000 hosts with room for %i take less than a CPU second', (room) => {
  const hosts = hostsOf(Array(1000).fill(room));
  const snapshots = Array.from({ length: 3000 }, (_, n) =>
    snapshotOf(`${n}`, [n % 700], { project: `p${n % 50}`, ageMs: (n * DAY_MS) / 300 }),
  );
  const before = process.threadCpuUsage();
  const changes = decideCopies(snapshots, hosts, 2);
  const { user, system } = process.threadCpuUsage(before);
  expect(changes.length).toBeGreaterThan(300);
  expect((user + system) / 1e6).toBeLessThan(1);
  expect(countsOf(settle(snapshots, hosts)).slice(0, 300)).toEqual(Array(300).fill(2));
});
