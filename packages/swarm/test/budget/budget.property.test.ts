import assert from 'node:assert/strict';
import type { PeerId } from '@quarry/content';
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { budgetDefaults } from '../../src/budget/budget-events.ts';
import { createBudgetHolder } from '../../src/budget/budget-holder.ts';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';
import { BudgetWorld, TICK_MS } from './budget-world.ts';
import type { BudgetNode } from './budget-world.ts';

const BYTES = 1_000_000;
const JOIN_MS = 15_000;
const { leaseMs, idleMs } = budgetDefaults;
/** Of a node whose grantor is gone: until the share that it lent while it was idle is its own again. */
const FALLBACK_MS = 3 * idleMs + leaseMs;

interface Step {
  readonly afterMs: number;
  readonly what: 'demand' | 'split' | 'heal' | 'kill' | 'restart' | 'join' | 'loss' | 'delay';
  readonly who: number;
  readonly amount: number;
}

const stepArb: fc.Arbitrary<Step> = fc.record({
  afterMs: fc.integer({ min: 0, max: 8000 }),
  what: fc.constantFrom('demand', 'demand', 'demand', 'split', 'heal', 'kill', 'restart', 'join', 'loss', 'delay'),
  who: fc.nat(1000),
  amount: fc.nat(100),
});

/** Runs `ms`, and after every step holds the cluster to its budget. */
function run(world: BudgetWorld, ms: number, reads: number): void {
  for (const endMs = world.nowMs + ms; world.nowMs < endMs; ) {
    world.step();
    // `expect` would take longer than the step.
    assert.ok(world.allowedBytesPerSecond() <= BYTES, 'the allowed rate is within the budget');
    assert.ok(world.readsUnderWay() <= reads, 'the reads are within the budget');
  }
}

function perform(world: BudgetWorld, { what, who, amount }: Step): void {
  const all = [...world.nodes.values()];
  const node = all[who % all.length] as BudgetNode;
  // Who starts while it sees but a part of the cluster knows too few members: the limit that PROTOCOL.md names.
  const isWhole = world.side.size === 0;
  if (what === 'demand') {
    node.wantsReads = amount % 4;
    node.sends = node.isSeeder && amount % 3 === 0;
  } else if (what === 'split')
    for (const [index, { peer }] of all.entries()) world.side.set(peer, (who >> (index % 10)) & 1);
  else if (what === 'heal') world.side.clear();
  else if (what === 'kill') world.kill(node);
  else if (what === 'restart' && isWhole && !node.isUp) world.start(node.peer, node);
  else if (what === 'join' && isWhole && all.length < 9) world.start(`late-${all.length}`);
  else if (what === 'loss') world.faults.loss = (amount % 5) / 10;
  else if (what === 'delay') world.faults.maxDelayMs = [5, 50, 400, 1500][amount % 4] as number;
}

test('a read that goes on does not outlive the share that it was granted from', () => {
  const world = new BudgetWorld(3, { bytesPerSecond: BYTES, reads: 1 }, JOIN_MS);
  const nodes = Array.from({ length: 6 }, (_, i) => world.start(`node-${i}`));
  run(world, JOIN_MS + 3000, 1);
  const [reader, other] = nodes.filter((node) => !isGranting(world, node)) as [BudgetNode, BudgetNode];
  reader.wantsReads = 1;
  run(world, 500, 1);
  reader.reads = [Infinity]; // a read without an end
  // Most members are cut off from the reader and its grantor, and have the only read. It must have stopped by then.
  for (const node of nodes) if (node !== reader && !isGranting(world, node)) world.side.set(node.peer, 1);
  other.wantsReads = 1;
  reader.wantsReads = 0;
  run(world, 3 * FALLBACK_MS, 1);
  expect(other.allowance.reads + other.reads.length).toBeGreaterThan(0);
  expect(reader.reads).toEqual([]);
});

describe('whatever happens', () => {
  test('the cluster is allowed no more bytes a second and has no more reads under way than its budget', () => {
    fc.assert(
      fc.property(
        fc.array(stepArb, { minLength: 4, maxLength: 16 }),
        fc.integer({ min: 2, max: 6 }),
        fc.integer({ min: 0, max: 2 }),
        fc.constantFrom(1, 3, 8, Infinity),
        fc.nat(),
        (steps, count, seeders, reads, seed) => {
          const world = new BudgetWorld(seed, { bytesPerSecond: BYTES, reads }, JOIN_MS);
          for (let i = 0; i < count; i += 1) world.start(`node-${i}`, { isSeeder: i < seeders });
          for (const node of world.nodes.values()) node.wantsReads = 2;
          run(world, JOIN_MS + 5000, reads);
          for (const step of steps) {
            perform(world, step);
            run(world, step.afterMs, reads);
          }
          // When all is well again, all of the budget is used by those who want it, and evenly.
          world.side.clear();
          Object.assign(world.faults, { loss: 0, maxDelayMs: 5 });
          for (const node of world.nodes.values()) {
            if (!node.isUp) world.start(node.peer, node);
            const now = world.nodes.get(node.peer) as BudgetNode;
            [now.wantsReads, now.sends] = [1, false];
          }
          run(world, JOIN_MS + FALLBACK_MS + 4 * leaseMs, reads);
          const all = [...world.nodes.values()];
          if (reads >= all.length) {
            expect(world.allowedBytesPerSecond()).toBeGreaterThan(BYTES - 2 * all.length);
            for (const { allowance } of all)
              expect(allowance.bytesPerSecond).toBeGreaterThan((0.99 * BYTES) / all.length);
            return;
          }
          // Where reads go round, some of the budget waits for the next in turn.
          let allowedBytes = 0;
          for (let i = 0; i < 10_000 / TICK_MS; i += 1) {
            run(world, TICK_MS, reads);
            allowedBytes += (world.allowedBytesPerSecond() * TICK_MS) / 1000;
          }
          expect(allowedBytes).toBeGreaterThan(5 * BYTES);
        },
      ),
      { numRuns: propertyRuns(20) },
    );
  });
});

function isGranting(world: BudgetWorld, node: BudgetNode): boolean {
  return node.grantor.status(world.nowMs).lenders > 0;
}

function settled(count: number, reads = Infinity, seeders = 0): { world: BudgetWorld; nodes: BudgetNode[] } {
  const world = new BudgetWorld(1, { bytesPerSecond: BYTES, reads }, JOIN_MS);
  const nodes = Array.from({ length: count }, (_, i) => world.start(`node-${i}`, { isSeeder: i < seeders }));
  run(world, JOIN_MS + 3000, reads);
  return { world, nodes };
}

describe('a lease', () => {
  test('is there at once for the only one with demand, and is all of the budget', () => {
    const { world, nodes } = settled(8);
    const [node] = nodes as [BudgetNode];
    node.wantsReads = 2;
    run(world, 100, Infinity);
    expect(node.allowance).toMatchObject({ bytesPerSecond: BYTES, reads: Infinity });
  });

  test('is a fair part within a lease time when another has everything', () => {
    const { world, nodes } = settled(8);
    const [first, second] = nodes as [BudgetNode, BudgetNode];
    first.wantsReads = 1;
    run(world, 3000, Infinity);
    second.wantsReads = 1;
    run(world, leaseMs, Infinity);
    expect(second.allowance.bytesPerSecond).toBe(BYTES / 2);
    expect(first.allowance.bytesPerSecond).toBe(BYTES / 2);
  });

  test('comes back when demand ends, so that the other has all', () => {
    const { world, nodes } = settled(4);
    const [first, second] = nodes as [BudgetNode, BudgetNode];
    first.wantsReads = 1;
    second.wantsReads = 1;
    run(world, 4000, Infinity);
    first.wantsReads = 0;
    first.reads = [];
    run(world, budgetDefaults.lingerMs + budgetDefaults.renewMs + 100, Infinity);
    expect(first.allowance.bytesPerSecond).toBe(0);
    expect(second.allowance.bytesPerSecond).toBe(BYTES);
  });

  test('leaves a seeder that sends half, and the other half to all who read', () => {
    const { world, nodes } = settled(5, Infinity, 1);
    const [seeder, ...readers] = nodes as [BudgetNode, ...BudgetNode[]];
    seeder.sends = true;
    for (const node of readers) node.wantsReads = 1;
    run(world, 3 * leaseMs, Infinity);
    expect(seeder.allowance.bytesPerSecond).toBe(BYTES / 2);
    for (const { allowance } of readers) expect(allowance.bytesPerSecond).toBe(BYTES / 8);
  });

  test('is left to those who read while others wait for a read: bytes alone are of no use to them', () => {
    const { world, nodes } = settled(4, 2);
    const [first, ...others] = nodes as [BudgetNode, ...BudgetNode[]];
    first.wantsReads = 2;
    run(world, 2 * leaseMs, 2);
    first.reads = [Infinity, Infinity];
    for (const node of others) node.wantsReads = 1;
    run(world, 2 * leaseMs, 2);
    expect(first.allowance.bytesPerSecond).toBe(BYTES);
    for (const { allowance } of others) expect(allowance).toMatchObject({ bytesPerSecond: 0, reads: 0 });
  });

  test('goes round while more want to read than there are reads', () => {
    const { world, nodes } = settled(6, 2);
    const had = new Map<BudgetNode, number>(nodes.map((node) => [node, 0]));
    for (const node of nodes) node.wantsReads = 1;
    for (let i = 0; i < 120_000 / TICK_MS; i += 1) {
      run(world, TICK_MS, 2);
      for (const node of nodes) if (node.reads.length > 0) had.set(node, (had.get(node) ?? 0) + TICK_MS);
    }
    // 2 reads over 6 nodes: 40 s each, but for the time that changing hands takes.
    for (const ms of had.values()) expect(ms).toBeGreaterThan(15_000);
  });
});

describe('without its grantor', () => {
  test('a node goes back to its own share, and no sooner than its lease and its promise have run out', () => {
    const { world, nodes } = settled(8);
    for (const node of nodes) node.wantsReads = 1;
    run(world, 4000, Infinity);
    const cut = nodes.find(({ peer, holder }) => holder.status(world.nowMs).grantor !== peer) as BudgetNode;
    world.side.set(cut.peer, 1);
    const cutAtMs = world.nowMs;
    while (cut.allowance.bytesPerSecond > 0 && world.nowMs < cutAtMs + 10_000) run(world, TICK_MS, Infinity);
    expect(world.nowMs - cutAtMs).toBeLessThanOrEqual(leaseMs + TICK_MS);
    while (cut.allowance.bytesPerSecond === 0 && world.nowMs < cutAtMs + 20_000) run(world, TICK_MS, Infinity);
    expect(world.nowMs - cutAtMs).toBeLessThanOrEqual(FALLBACK_MS + budgetDefaults.renewMs);
    expect(cut.allowance.bytesPerSecond).toBe(BYTES / 8);
    run(world, 4 * leaseMs, Infinity);
    const others = world.allowedBytesPerSecond() - cut.allowance.bytesPerSecond;
    expect(others).toBeGreaterThan((BYTES * 7) / 8 - 10);
    // After its return the node can use the whole limit alone.
    world.side.clear();
    cut.wantsReads = 1;
    for (const node of nodes) if (node !== cut) node.wantsReads = 0;
    run(world, 15_000, Infinity);
    expect(cut.allowance.bytesPerSecond).toBe(BYTES);
  });

  test('the next in rank grants, without what the dead one had', () => {
    const { world, nodes } = settled(6);
    for (const node of nodes) node.wantsReads = 1;
    run(world, 4000, Infinity);
    const grantor = nodes.find(({ peer, holder }) => holder.status(world.nowMs).grantor === peer) as BudgetNode;
    world.kill(grantor);
    run(world, FALLBACK_MS + 3 * leaseMs, Infinity);
    expect(world.allowedBytesPerSecond()).toBeGreaterThan((BYTES * 5) / 6 - 10);
    expect(world.allowedBytesPerSecond()).toBeLessThanOrEqual((BYTES * 5) / 6);
  });

  test('two halves that do not see each other share the budget by their numbers', () => {
    const { world, nodes } = settled(6);
    for (const node of nodes) node.wantsReads = 1;
    run(world, 4000, Infinity);
    for (const node of nodes.slice(0, 4)) world.side.set(node.peer, 1);
    run(world, 60_000, Infinity);
    const half = (some: BudgetNode[]): number => some.reduce((sum, { allowance }) => sum + allowance.bytesPerSecond, 0);
    expect(half(nodes.slice(0, 4))).toBeGreaterThan((BYTES * 4) / 6 - 10);
    expect(half(nodes.slice(4))).toBeGreaterThan((BYTES * 2) / 6 - 10);
  });
});

describe('a liar', () => {
  test('that grants nothing is left for another grantor, and the limit holds', () => {
    const { world, nodes } = settled(6);
    const liar = nodes.find(({ peer, holder }) => holder.status(world.nowMs).grantor === peer) as BudgetNode;
    const others = nodes.filter((node) => node !== liar);
    let token = 1;
    liar.grantor = {
      ...liar.grantor,
      answer: () => {
        token += 1;
        const nothing = { bytesPerSecond: 0, reads: 0, keepReads: 0 };
        return { token, leaseMs: 60_000, promiseMs: 600_000, ...nothing, budget: { bytesPerSecond: 1, reads: 1 } };
      },
    };
    for (const node of others) node.wantsReads = 1;
    run(world, 30_000 + FALLBACK_MS + 3 * leaseMs, Infinity);
    expect(world.allowedBytesPerSecond()).toBeGreaterThan((BYTES * 5) / 6 - 10);
    for (const { allowance } of others) expect(allowance.bytesPerSecond).toBeGreaterThan(BYTES / 7);
  });

  test('that keeps all reads has one left after half a minute', () => {
    const { world, nodes } = settled(4, 3);
    const [liar, ...others] = nodes as [BudgetNode, ...BudgetNode[]];
    liar.wantsReads = 1000;
    run(world, 2 * leaseMs, 3);
    liar.reads = [Infinity, Infinity, Infinity];
    for (const node of others) node.wantsReads = 1;
    run(world, 30_000 + 2 * leaseMs, 3);
    expect(liar.reads).toHaveLength(1);
    const had = new Set<BudgetNode>();
    for (let i = 0; i < 30_000 / TICK_MS; i += 1) {
      run(world, TICK_MS, 3);
      for (const node of others) if (node.reads.length > 0) had.add(node);
    }
    expect(had.size).toBe(others.length);
  });

  test('that keeps the only read loses it after ten minutes', () => {
    const { world, nodes } = settled(3, 1, 1);
    const [, liar, honest] = nodes as [BudgetNode, BudgetNode, BudgetNode];
    liar.wantsReads = 1;
    run(world, 2 * leaseMs, 1);
    liar.reads = [Infinity];
    honest.wantsReads = 1;
    run(world, 590_000, 1);
    expect(honest.reads).toEqual([]);
    const endMs = world.nowMs + 10_000 + 2 * leaseMs;
    while (honest.reads.length === 0 && world.nowMs < endMs) run(world, TICK_MS, 1);
    expect(honest.reads).toHaveLength(1);
  });

  test('that lends nothing does not take the only read from the others', () => {
    const { world, nodes } = settled(4, 1, 1);
    const [, liar, honest] = nodes as [BudgetNode, BudgetNode, BudgetNode];
    world.side.set(liar.peer, 1); // it announces itself, but asks no grantor
    run(world, FALLBACK_MS, 1);
    honest.wantsReads = 1;
    run(world, leaseMs, 1);
    expect(honest.allowance).toMatchObject({ reads: 1, bytesPerSecond: (BYTES * 3) / 4 });
  });
});

test('a node without demand sends one message a second, and a new node does not use its own share', () => {
  const { world } = settled(4);
  const before = world.asks;
  run(world, 10_000, Infinity);
  expect((world.asks - before) / 4).toBeLessThanOrEqual(11);
  const alone = new BudgetWorld(2, { bytesPerSecond: BYTES, reads: 1 }, JOIN_MS);
  const node = alone.start('alone');
  node.wantsReads = 1;
  run(alone, JOIN_MS - TICK_MS, 1);
  expect(node.allowance.bytesPerSecond).toBe(0);
  run(alone, 1000, 1);
  expect(node.allowance).toMatchObject({ bytesPerSecond: BYTES, reads: 1 });
});

test('a new node gets its share when it can know all members, which takes longer in a larger cluster', () => {
  const self = 'a' as PeerId;
  const budget = { bytesPerSecond: 1e6, reads: Infinity };
  const shareAt = (members: number, ms: number): boolean => {
    const holder = createBudgetHolder({ self, budget, nowMs: 0, firstSequence: 1 });
    holder.handle({ kind: 'members', count: members }, 0);
    return holder.status(ms).hasShare;
  };
  expect([shareAt(30, 14_999), shareAt(30, 15_000)]).toEqual([false, true]);
  expect([shareAt(1000, 449_999), shareAt(1000, 450_000)]).toEqual([false, true]);
});
