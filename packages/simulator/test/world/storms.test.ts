import type { Storm, StormFault } from '@quarry/scenario';
import { describe, expect, test } from 'vitest';
import type { SimulationResult } from '../../src/simulation.ts';
import type { TraceSink } from '../../src/trace.ts';
import { runWorld, simulate } from '../../src/world/simulate.ts';
import { createWorld } from '../../src/world/create-world.ts';
import { evenStorm, IMAGE_BYTES, IMAGE_MS, RATE } from '../support/even-storm.ts';

interface Mark {
  readonly atMs: number;
  readonly place: number;
  readonly name: string;
}

/** Simulates a scenario, and asserts that no invariant is violated. */
async function run(storm: Storm): Promise<SimulationResult & { readonly marks: (name: string) => Mark[] }> {
  const marks: Mark[] = [];
  const trace: TraceSink = {
    begin: () => 0,
    end() {},
    mark: (atMs, place, _, name) => marks.push({ atMs, place, name }),
  };
  const result = await simulate(storm, { trace });
  expect(result.broken).toEqual([]);
  return { ...result, marks: (name) => marks.filter((mark) => mark.name === name) };
}

test('produces identical results for the same scenario and seed', async () => {
  const faults: StormFault[] = [{ kind: 'seedersLeave', atMs: 500, isOrderly: false }];
  const storm = evenStorm(4, { faults, origin: { isReadable: true }, control: { hopMs: 1, verifyMs: 1, jitterMs: 5 } });
  const first = await simulate(storm, {});
  expect(await simulate(storm, {})).toEqual(first);
  expect((await simulate({ ...storm, seed: 2 }, {})).unshelves).not.toEqual(first.unshelves);
});

test("sends the image over the Glance store's link only once, plus descriptors and messages", async () => {
  const { report, rereadChunks } = await run(evenStorm(8));
  expect(rereadChunks).toEqual({});
  expect(report.originBytes - IMAGE_BYTES).toBeGreaterThan(8 * (1024 * 35 + 64 * 90));
  expect(report.originAmplification).toBeLessThan(1.02);
  expect(report.ratio).toBeGreaterThan(report.originAmplification);
});

test('limits a download to the speed of a slow disk or a slow zone uplink', async () => {
  const { hosts } = evenStorm(1);
  const slowDisk = evenStorm(1, { hosts: hosts.map((host) => ({ ...host, diskWriteBytesPerSecond: RATE / 2 })) });
  const zones = ['a', 'b'].map((name) => ({ name, upBytesPerSecond: RATE / 2, downBytesPerSecond: RATE / 2 }));
  for (const storm of [slowDisk, evenStorm(1, { zones })])
    expect((await run(storm)).report.makespanSeconds).toBeCloseTo((2 * IMAGE_MS) / 1000, 0);
});

describe('tracker failover', () => {
  const dies = (isSilent: boolean): StormFault => ({
    kind: 'seedersLeave',
    atMs: 1000,
    isOrderly: false,
    isSilent,
    count: 1,
  });

  test.each([
    { seeders: 2, isSilent: false, next: 9, afterMs: 1000 },
    { seeders: 2, isSilent: true, next: 9, afterMs: 4000 },
    { seeders: 1, isSilent: false, next: 0, afterMs: 1000 },
    { seeders: 1, isSilent: true, next: 0, afterMs: 4000 },
  ])(
    "makes endpoint $next the tracker about $afterMs ms after the tracker's seeder dies",
    async ({ seeders, isSilent, next, afterMs }) => {
      const { report, marks } = await run(
        evenStorm(8, { origin: { seeders, isReadable: true }, faults: [dies(isSilent)] }),
      );
      const atMs = expect.toSatisfy((ms: number) => Math.abs(ms - 1000 - afterMs) < 600);
      expect(marks('takes over')).toEqual([{ name: 'takes over', place: next, atMs }]);
      expect(report.finished).toBe(8);
      expect(report.originAmplification).toBeLessThan(1.2);
    },
  );
});

describe('the rate limit on reads from the Glance store', () => {
  const budget = { isReadable: true, budgetBytesPerSecond: RATE / 4, budgetReads: 4 };

  test.each([1, 0])('uses nearly all of the allowed Glance store bandwidth with %i seeders', async (seeders) => {
    const { report } = await run(evenStorm(8, { origin: { ...budget, seeders } }));
    expect(report.ratio).toBeGreaterThan(0.99);
    expect(report.ratio).toBeLessThan(1.25);
  });

  test('enforces the Glance read limit through a seeder crash, a partition, a stall and a restart', async () => {
    const faults: StormFault[] = [
      { kind: 'seedersLeave', atMs: 1000, isOrderly: false },
      { kind: 'stall', host: 5, atMs: 1500, untilMs: 5000 },
      { kind: 'partition', hosts: [0, 1, 2], atMs: 6000, untilMs: 13_000 },
      { kind: 'kill', host: 7, atMs: 7000 },
      { kind: 'restart', host: 7, atMs: 8000, tornChunks: 40 },
    ];
    const { report } = await run(evenStorm(8, { origin: budget, faults }));
    expect(report.finished).toBe(8);
  });
});

test('falls back to Glance after ten seconds if the tracker assigns no sources', async () => {
  const storm = evenStorm(1, { origin: { isReadable: true } });
  const world = createWorld(storm, undefined, { wrapScheduler: (real) => ({ ...real, decide: () => new Map() }) });
  const { report, broken, notes } = await runWorld(world);
  expect([report.finished, broken, notes['directReads']]).toEqual([1, [], 1]);
  expect(report.makespanSeconds).toBeCloseTo(10 + IMAGE_MS / 1000, 0);
});

describe('seeder shutdown', () => {
  const leave = (isOrderly: boolean, atMs = 1600): StormFault => ({ kind: 'seedersLeave', isOrderly, atMs });
  /** The last host starts 1.5 s after the others. */
  const unshelves = Array.from({ length: 12 }, (_, host) => ({ host, image: 0, atMs: host === 11 ? 1500 : 0 }));

  test('delays a graceful seeder shutdown until the remaining hosts can finish even if two of them die', async () => {
    const { marks, report } = await run(evenStorm(12, { unshelves, faults: [leave(true)] }));
    const leftMs = marks('leaves')[0]?.atMs ?? 0;
    expect(leftMs).toBeGreaterThan(IMAGE_MS);
    expect(leftMs).toBeLessThan(1000 * report.makespanSeconds);
    expect(report.finished).toBe(12);
    const killed = [3, 7].map((host): StormFault => ({ kind: 'kill', host, atMs: leftMs + 1 }));
    const after = await run(evenStorm(12, { unshelves, faults: [leave(true), ...killed] }));
    expect(after.report.finished).toBeGreaterThanOrEqual(10); // a killed host may have finished already
  });

  test('leaves downloads unable to finish if the seeder crashes with chunks that no host has', async () => {
    const { report } = await run(evenStorm(2, { faults: [leave(false)] }));
    expect(report.finished).toBe(0);
  });

  test('shuts a seeder down without waiting if no host needs its data', async () => {
    const late = evenStorm(1, { unshelves: [{ host: 0, image: 0, atMs: 3000 }], faults: [leave(true, 100)] });
    const { marks, report } = await run(late);
    expect(marks('leaves')[0]?.atMs).toBeLessThan(500);
    expect(report.finished).toBe(0);
  });

  test('delays a graceful seeder shutdown for a briefly stalled host, but not for a permanently partitioned one', async () => {
    const held = await run(
      evenStorm(1, { faults: [{ kind: 'stall', host: 0, atMs: 200, untilMs: 2800 }, leave(true)] }),
    );
    expect(held.report.finished).toBe(1);
    const partition: StormFault = { kind: 'partition', hosts: [0], atMs: 200, untilMs: Infinity };
    expect((await run(evenStorm(1, { faults: [partition, leave(true)] }))).marks('leaves')[0]?.atMs).toBeLessThan(
      15_000,
    );
  });
});
