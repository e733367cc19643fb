// Replica placement prioritizes the newest snapshots, and shares capacity fairly between projects.
import type { PackId, PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { sumOf } from '../src/host/decide-space.ts';
import type { Replica, HostCapacity, Snapshot } from '../src/shelved/replica-facts.ts';
import { decideReplicas } from '../src/shelved/decide-replicas.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

function hostsOf(capacities: readonly number[]): HostCapacity[] {
  return capacities.map((capacityBytes, n) => ({
    peer: `h${n}` as PeerId,
    zone: `z${n % 3}`,
    group: 'g',
    capacityBytes,
    capacityWithBasesBytes: capacityBytes,
    isAvailable: true,
  }));
}

function snapshotOf(secret: string, hosts: readonly number[], facts: Partial<Snapshot> = {}): Snapshot {
  const replicas = hosts.map((n): Replica => ({ host: `h${n}` as PeerId, state: 'complete' }));
  const usual = { project: 'p', bytes: 1, ageMs: HOUR_MS, group: 'g', mayAdd: true, unable: new Set<string>() };
  const { ageMs = HOUR_MS, basePacks = new Map<PackId, number>() } = facts;
  const derived = { isRecent: ageMs <= 30 * DAY_MS, basePacks, baseBytes: sumOf(basePacks.values()) };
  return { secret, replicas, firstHost: replicas[0]?.host, offer: 'none', ...usual, ...derived, ...facts };
}

/** Applies placement decisions until they converge. A new replica completes after one round. */
function settle(initial: readonly Snapshot[], hosts: readonly HostCapacity[], wantedReplicas = 2): readonly Snapshot[] {
  let snapshots = initial;
  for (let round = 0; round < 30; round += 1) {
    const changes = new Map(
      decideReplicas(snapshots, hosts, wantedReplicas).map((change) => [change.snapshot, change]),
    );
    const isFilling = snapshots.some(({ replicas }) => replicas.some(({ state }) => state === 'filling'));
    if (changes.size === 0 && !isFilling) return snapshots;
    snapshots = snapshots.map((snapshot) => {
      const { add = [], remove = [] } = changes.get(snapshot) ?? {};
      const kept = snapshot.replicas.filter(({ host }) => !remove.includes(host));
      const needsSource = add.length > 0 || kept.length > 0;
      if (needsSource && !kept.some(({ state }) => state === 'complete'))
        throw new Error('a replica lost its last source');
      const added = add.map((host): Replica => ({ host, state: 'filling' }));
      return { ...snapshot, replicas: [...kept.map(({ host }): Replica => ({ host, state: 'complete' })), ...added] };
    });
  }
  throw new Error('replica placement did not converge');
}

const countsOf = (snapshots: readonly Snapshot[]): number[] => snapshots.map(({ replicas }) => replicas.length);

test("converges from any state to a placement that fits every host's capacity", async () => {
  const facts = fc.record({
    project: fc.constantFrom('a', 'b', 'c'),
    bytes: fc.integer({ min: 0, max: 9 }),
    ageMs: fc.constantFrom(HOUR_MS, 2 * HOUR_MS, 3 * DAY_MS, 40 * DAY_MS),
    basePacks: fc.subarray([1, 2, 3, 4]).map((sizes) => new Map(sizes.map((size) => [`${size}` as PackId, size]))),
  });
  const drawn = fc.array(fc.tuple(fc.uniqueArray(fc.nat(4), { minLength: 1, maxLength: 3 }), facts), {
    maxLength: 25,
    size: 'max',
  });
  const capacities = fc.array(fc.integer({ min: 1, max: 30 }), { minLength: 5, maxLength: 5 });
  await fc.assert(
    fc.property(drawn, capacities, fc.nat(3), (all, sizes, wantedReplicas) => {
      const hosts = hostsOf(sizes);
      const settled = settle(
        all.map(([on, more], n) => snapshotOf(`s${n}`, on, more)),
        hosts,
        wantedReplicas,
      );
      expect(Math.max(0, ...countsOf(settled))).toBeLessThanOrEqual(wantedReplicas);
      for (const { peer, capacityBytes } of hosts) {
        const own = settled.filter(({ replicas }) => replicas.some(({ host }) => host === peer));
        const bases = own.flatMap(({ basePacks, baseBytes }) => (2 * baseBytes <= capacityBytes ? [...basePacks] : []));
        const used = [...own.map(({ bytes }) => bytes), ...new Map(bases).values()];
        expect(sumOf(used)).toBeLessThanOrEqual(capacityBytes);
      }
    }),
    { numRuns: 300 },
  );
});

test.for([
  { capacity: 4, expected: [2, 2, 2, 2] },
  { capacity: 3, expected: [2, 2, 2, 0] },
  { capacity: 2, expected: [2, 1, 1, 0] },
  { capacity: 1, expected: [2, 0, 0, 0] },
])(
  'evicts old snapshots, then extra replicas, then snapshots from the last 24 hours (capacity $capacity)',
  ({ capacity, expected }) => {
    const snapshots = [HOUR_MS, 2 * DAY_MS, 3 * DAY_MS, 40 * DAY_MS].map((ageMs) =>
      snapshotOf(`${ageMs}`, [0, 1], { ageMs }),
    );
    expect(countsOf(settle(snapshots, hostsOf([capacity, capacity])))).toEqual(expected);
  },
);

test("keeps two replicas of a small project's new snapshots, however many snapshots another project creates", async () => {
  const shelves = fc.array(fc.tuple(fc.nat(3), fc.integer({ min: 1, max: 12 })), {
    minLength: 3,
    maxLength: 40,
    size: 'max',
  });
  await fc.assert(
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

test('charges a shared base image once per host, and does not count it toward pins.maxBytes', () => {
  const basePacks = new Map([['debian' as PackId, 5]]);
  const snapshots = [1, 2, 3, 4, 5, 6].map((n) => snapshotOf(`${n}`, [0], { basePacks, ageMs: n }));
  const keptWith = (capacityBytes: number, capacityWithBasesBytes: number): number =>
    sumOf(
      countsOf(
        settle(
          snapshots,
          hostsOf([capacityBytes]).map((host) => ({ ...host, capacityWithBasesBytes })),
        ),
      ),
    );
  expect([keptWith(10, 10), keptWith(3, 10), keptWith(4, 4)]).toEqual([5, 3, 4]);
});

test('prevents a project from crowding out others with small snapshots of large base images', () => {
  const greedy = [1, 2, 3].map((n) => snapshotOf(`${n}`, [0], { basePacks: new Map([[`${n}` as PackId, 9]]) }));
  const modest = [4, 5].map((n) => snapshotOf(`${n}`, [0], { project: 'modest', bytes: 4 }));
  expect(countsOf(settle([...greedy, ...modest], hostsOf([20])))).toEqual([1, 0, 0, 1, 1]);
});

/** Fills every host with replicas of size 1 that are about three days old. */
function fillHosts(hosts: readonly HostCapacity[], projectOf: (n: number) => string): Snapshot[] {
  return hosts.flatMap(({ capacityBytes }, host) =>
    Array.from({ length: capacityBytes }, (_, n) =>
      snapshotOf(`old ${host} ${n}`, [host], { project: projectOf(n), ageMs: 3 * DAY_MS + n }),
    ),
  );
}

test('gives a host that overstates its capacity about 25% of the snapshot keys at most, or 8% among 100 hosts', async () => {
  const clouds = fc.record({
    hostCount: fc.oneof(fc.constantFrom(11, 100), fc.integer({ min: 9, max: 100 })),
    honestCapacity: fc.constantFrom(0, 1, 4),
    claim: fc.constantFrom(5000, 2 ** 50, Infinity),
    bytes: fc.constantFrom(1, 5),
    isOwnZone: fc.boolean(),
    salt: fc.nat(),
  });
  const SHELVED_COUNT = 600;
  const property = fc.property(clouds, ({ hostCount, honestCapacity, claim, bytes, isOwnZone, salt }) => {
    const honest = hostsOf(Array(hostCount - 1).fill(honestCapacity));
    const sizes = { capacityBytes: claim, capacityWithBasesBytes: claim };
    const malicious = {
      ...(honest[0] as HostCapacity),
      ...sizes,
      peer: 'malicious' as PeerId,
      zone: isOwnZone ? 'own' : 'z0',
    };
    const shelved = Array.from({ length: SHELVED_COUNT }, (_, n) =>
      snapshotOf(`${salt} ${n}`, [n % honest.length], { bytes }),
    );
    const settled = settle([...shelved, ...fillHosts(honest, (n) => `p${n}`)], [...honest, malicious]).slice(
      0,
      SHELVED_COUNT,
    );
    const keys = settled.filter(({ replicas }) => replicas.some(({ host }) => host === 'malicious')).length;
    const expected = SHELVED_COUNT * Math.min(1 / 4, 8 / honest.length);
    expect(Math.abs(keys - expected)).toBeLessThan(5 * Math.sqrt(expected));
  });
  await fc.assert(property, { numRuns: propertyRuns(6) });
});

test("lets one project displace other projects' recent snapshots from at most half of the capacity", async () => {
  const CAPACITY = 12;
  const clouds = fc.record({
    hostCount: fc.integer({ min: 1, max: 100 }),
    bytes: fc.constantFrom(0.125, 1, 3),
    bases: fc.integer({ min: 1, max: 30 }),
    baseBytes: fc.constantFrom(0, 1, 5, 6, 7),
    ageMs: fc.constantFrom(HOUR_MS, 2 * DAY_MS),
  });
  const property = fc.property(clouds, ({ hostCount, bytes, bases, baseBytes, ageMs }) => {
    const hosts = hostsOf(Array(hostCount).fill(CAPACITY));
    const others = fillHosts(hosts, (n) => `p${n % 3}`);
    const flood = Array.from({ length: 6 * hostCount }, (_, n) => {
      const basePacks = new Map([[`${Math.floor(n / hostCount) % bases}` as PackId, baseBytes]]);
      return snapshotOf(`${n}`, [n % hostCount], { project: 'greedy', bytes, basePacks, ageMs });
    });
    const kept = countsOf(settle([...others, ...flood], hosts).slice(0, others.length)).filter((count) => count > 0);
    // Allow one unused unit per host. Its free space may be too small for a snapshot, or the host may not be a
    // candidate for any remaining snapshot.
    expect(kept.length).toBeGreaterThanOrEqual((hostCount * CAPACITY) / 2 - hostCount);
  });
  await fc.assert(property, { numRuns: propertyRuns(6) });
});

test.for([1, 3])(
  'caps a project at half of the capacity when it shelves snapshots of size %i one at a time',
  (bytes) => {
    const hosts = hostsOf(Array(11).fill(10));
    let snapshots: readonly Snapshot[] = fillHosts(hosts, (n) => `p${n}`);
    for (let n = 0; n < 150; n += 1) {
      const facts = { project: 'greedy', bytes, ageMs: HOUR_MS - n };
      snapshots = settle([...snapshots, snapshotOf(`${n}`, [(n * n) % 11], facts)], hosts);
    }
    const countKept = (some: readonly Snapshot[]): number => countsOf(some).filter((count) => count > 0).length;
    expect(countKept(snapshots.slice(0, 110))).toBeGreaterThanOrEqual(55 - bytes);
    expect(countKept(snapshots.slice(110)) * bytes).toBeGreaterThanOrEqual(50);
  },
);

test.for([30, 35, 40])(
  'keeps the first replicas of a mass shelve of %i snapshots when other projects shelve later',
  (count) => {
    const hosts = hostsOf(Array(11).fill(10));
    let snapshots: readonly Snapshot[] = fillHosts(hosts, (n) => `p${n % 3}`);
    for (let n = 0; n < count + 20; n += 1) {
      const facts = { project: n < count ? 'early' : `p${n % 3}`, ageMs: HOUR_MS - n };
      snapshots = settle([...snapshots, snapshotOf(`${n}`, [n % 11], facts)], hosts);
    }
    expect(countsOf(snapshots.slice(110))).not.toContain(0);
  },
);

test("does not raise a project's share of the other hosts when one host reports unlimited capacity", () => {
  const honest = hostsOf(Array(10).fill(20));
  const malicious = {
    ...(honest[0] as HostCapacity),
    peer: 'malicious' as PeerId,
    capacityBytes: 2 ** 50,
    capacityWithBasesBytes: 2 ** 50,
  };
  const others = fillHosts(honest, (n) => `p${n % 3}`);
  const flood = Array.from({ length: 300 }, (_, n) => snapshotOf(`${n}`, [n % 10], { project: 'greedy' }));
  const kept = settle([...others, ...flood], [...honest, malicious]).slice(0, others.length);
  expect(countsOf(kept).filter((count) => count > 0).length).toBeGreaterThanOrEqual(100);
});

test("prioritizes a project's snapshots from the last 24 hours while they use less than half of the capacity", async () => {
  const clouds = fc.record({ hostCount: fc.integer({ min: 2, max: 100 }), isShelvedEvenly: fc.boolean() });
  const property = fc.property(clouds, ({ hostCount, isShelvedEvenly }) => {
    const hosts = hostsOf(Array(hostCount).fill(18));
    const basePacks = new Map([['debian' as PackId, 2]]);
    const shelved = Array.from({ length: 3 * hostCount }, (_, n) =>
      snapshotOf(`${n}`, [isShelvedEvenly ? n % hostCount : 0], { basePacks }),
    );
    const tooLarge = snapshotOf('huge', [0], { bytes: 10_000, ageMs: 1 });
    const settled = settle([...shelved, tooLarge, ...fillHosts(hosts, (n) => `p${n % 3}`)], hosts);
    expect(countsOf(settled.slice(0, shelved.length))).toEqual(shelved.map(() => 2));
  });
  await fc.assert(property, { numRuns: propertyRuns(6) });
});

test('keeps a replica of every snapshot when capacity is sufficient for one replica each but not for two', async () => {
  const clouds = fc.record({ hostCount: fc.integer({ min: 2, max: 100 }), perHost: fc.integer({ min: 4, max: 7 }) });
  const property = fc.property(clouds, ({ hostCount, perHost }) => {
    const shelved = Array.from({ length: perHost * hostCount }, (_, n) =>
      snapshotOf(`${n}`, [n % hostCount], { ageMs: HOUR_MS - n }),
    );
    const hosts = hostsOf(Array(hostCount).fill(7));
    const firstHalf = settle(shelved.slice(0, shelved.length / 2), hosts);
    expect(countsOf(settle([...firstHalf, ...shelved.slice(firstHalf.length)], hosts))).not.toContain(0);
  });
  await fc.assert(property, { numRuns: propertyRuns(6) });
});

test('does not concentrate replicas on the only host in a zone', () => {
  const hosts = hostsOf(Array(201).fill(1000)).map((host, n) => ({ ...host, zone: n === 200 ? 'b' : 'a' }));
  const snapshots = Array.from({ length: 300 }, (_, n) => snapshotOf(`${n}`, [0]));
  const chosen = decideReplicas(snapshots, hosts, 2).flatMap(({ add }) => add);
  expect(chosen.filter((peer) => peer === 'h200').length).toBeLessThan(0.08 * 300);
  expect(new Set(chosen).size).toBeGreaterThan(120);
});

test.for([4, 100])(
  'places 3,000 snapshots on 1,000 hosts with capacity %i in a bounded number of steps',
  (capacity) => {
    const hosts = hostsOf(Array(1000).fill(capacity)).map((host) => ({
      ...host,
      capacityWithBasesBytes: capacity + 2.5,
    }));
    const bases = Array.from({ length: 20 }, (_, base) =>
      Array.from({ length: 16 }, (_, n) => `${base} ${n}` as PackId),
    );
    const packsOf = (n: number) => new Map(bases[n % 20]?.map((pack) => [pack, 1 / 16]));
    const snapshots = Array.from({ length: 3000 }, (_, n) =>
      snapshotOf(`${n}`, [n % 700], { project: `p${n % 50}`, ageMs: (n * DAY_MS) / 300, basePacks: packsOf(n) }),
    );
    const reads = { hostIds: 0, others: 0 };
    const counted = <T extends object>(facts: T): T =>
      new Proxy(facts, {
        get(target, field) {
          reads[field === 'peer' ? 'hostIds' : 'others'] += 1;
          return target[field as keyof T];
        },
      });
    expect(decideReplicas(snapshots.map(counted), hosts.map(counted), 2).length).toBeGreaterThan(300);
    // Each replica costs at most one pass over the hosts. All other work is independent of the cluster's size.
    expect(reads.hostIds / snapshots.length).toBeLessThan(2 * hosts.length);
    expect(reads.others / snapshots.length).toBeLessThan(300);
    expect(countsOf(settle(snapshots, hosts)).slice(0, 300)).toEqual(Array(300).fill(2));
  },
);
