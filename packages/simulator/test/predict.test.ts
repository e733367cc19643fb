// Checks the predictions against arithmetic that an operator could do, and scaled models against unscaled ones.
import { expandScenario, scenarioFrom } from '@quarry/scenario';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { predict } from '../src/predict.ts';
import { htmlReport } from '../src/reports/html-report.ts';
import { summarize } from '../src/reports/summary.ts';
import type { Summary } from '../src/reports/summary.ts';
import { expandToModel, speedUp, UNSCALED } from '../src/scaling.ts';
import type { Scale } from '../src/scaling.ts';
import { simulateStockNova } from '../src/stock-nova.ts';
import { simulate } from '../src/world/simulate.ts';
import { tinyStorm } from './support/tiny-storm.ts';

interface Cloud {
  /** Additional TOML for each table. */
  readonly hosts?: string;
  readonly origin?: string;
  readonly snapshots?: string;
  readonly unshelves?: string;
  readonly count?: number;
  readonly state?: string;
  /** The size of the base image. Snapshots are twice as large. */
  readonly baseMB?: number;
}

/** Returns a scenario with 10 hosts, in which half of each snapshot is its base image. */
function scenarioOf({
  hosts = '',
  origin = '',
  snapshots = '',
  unshelves = '',
  count = 20,
  state = 'shelved',
  baseMB = 50,
}: Cloud) {
  const toml = `
    [hosts]\ncount = 10\n${hosts}
    [origin]\n${origin}
    [[images]]\nname = "base"\nsize = "${baseMB}MB"
    [[images]]\nname = "snapshot"\ncount = ${count}\nsize = "${2 * baseMB}MB"\nbase = "base"\ncommon = "50%"\nstate = "${state}"\n${snapshots}
    [[unshelves]]\nimages = "snapshot"\n${unshelves}`;
  return scenarioFrom(toml, 'cloud.toml');
}

/** Uses the given scale, or by default the one that the simulator chooses. */
async function summaryOf(cloud: Cloud, scale?: Scale): Promise<Summary> {
  const scenario = scenarioOf(cloud);
  const model = scale
    ? { storm: speedUp(expandScenario(scenario, { seed: 1, shrink: 1 / scale.bytes }), scale.time), scale }
    : expandToModel(scenario, { seed: 1 });
  const prediction = await predict(simulate, model, {});
  expect(prediction.quarry.broken).toEqual([]);
  expect(prediction.quarry.report.finished).toBe(cloud.count ?? 20);
  return summarize(prediction);
}

function expectWithin(fraction: number, actual: number, expected: number): void {
  expect(Math.abs(actual / expected - 1), `${actual} instead of ${expected}`).toBeLessThan(fraction);
}

test("without Quarry, the time is the snapshots' size divided by the slower link, plus Nova's time", async () => {
  const inputs = fc.record({
    perHost: fc.integer({ min: 1, max: 8 }),
    baseMB: fc.integer({ min: 100, max: 5000 }),
    hostMB: fc.integer({ min: 1, max: 3000 }),
    storeMB: fc.integer({ min: 1, max: 30_000 }),
  });
  await fc.assert(
    fc.property(inputs, ({ perHost, baseMB, hostMB, storeMB }) => {
      const count = 10 * perHost;
      const cloud = { count, baseMB, hosts: `link = "${hostMB}MB/s"`, origin: `rate = "${storeMB}MB/s"` };
      const { completionMs, storeBytes } = simulateStockNova(expandScenario(scenarioOf(cloud), { seed: 1 }));
      const totalMB = count * 2 * baseMB;
      expectWithin(0.001, storeBytes, totalMB * 1e6);
      expectWithin(0.01, completionMs / 1000, totalMB / Math.min(storeMB, 10 * hostMB) + 5);
    }),
    { numRuns: 20 },
  );
});

describe('with Quarry', () => {
  test('a host that clones two local replicas reads both deltas, and their base file once', async () => {
    const hosts = 'cloneDisks = true\nnovaTime = "7s"\ndiskRead = "500MB/s"';
    const summary = await summaryOf({ hosts, unshelves: 'onReplicaHost = "100%"', baseMB: 10_000 });
    expect(summary).toMatchObject({ storeBytes: 0, seederBytes: 0, peerBytes: 0, bottleneck: 'hostDiskRead' });
    expectWithin(0.01, summary.completionSeconds, (3 * 10_000) / 500 + 7);
  });

  test('a host verifies downloaded deltas by reading them from its disk', async () => {
    const hosts = 'cloneDisks = true\nnovaTime = "0s"\ndiskRead = "10MB/s"\nlink = "25Gbit/s"\ncores = 64';
    const summary = await summaryOf({ hosts, baseMB: 10_000 });
    expect(summary.peerBytes).toBeGreaterThan(0);
    expectWithin(0.05, summary.completionSeconds, (3 * 10_000) / 10);
  });

  test('without cloning, each host copies two deltas and the base image, and then reads back the last disk', async () => {
    const hosts = 'diskWrite = "100MB/s"\ndiskRead = "500MB/s"';
    const cloud = { hosts, unshelves: 'onReplicaHost = "100%"', baseMB: 10_000 };
    const summary = await summaryOf(cloud);
    expect(summary).toMatchObject({ peerBytes: 0, bottleneck: 'hostDisk' });
    expectWithin(0.01, summary.completionSeconds, (3 * 10_000) / 100 + 10_000 / 500 + 5);
  });

  test.for(['seeders = 1', 'seeders = 2'])(
    'a mass unshelve of uncached snapshots streams from Glance, as fast as stock Nova (%s)',
    async (origin) => {
      const { storeBytes, seederBytes, completionSeconds, withoutQuarry } = await summaryOf({
        state: 'unread',
        origin,
      });
      expect(seederBytes).toBe(0);
      expectWithin(0.001, storeBytes, withoutQuarry.storeBytes);
      expectWithin(0.02, completionSeconds, withoutQuarry.completionSeconds);
    },
  );

  test("a single uncached unshelve waits for a seeder, whose main thread limits the read's speed", async () => {
    const hosts = 'link = "25Gbit/s"\ncores = 64\nnovaTime = "0s"';
    const summary = await summaryOf(
      { state: 'unread', count: 1, unshelves: 'count = 1', baseMB: 10_000, hosts },
      { bytes: 100, time: 1 },
    );
    expect(summary.bottleneck).toBe('seederCpu');
    // The seeder reads 20 GB at 3.2 CPU seconds per GiB, and sends them over the host's link. The host
    // then reads them from its disk at 3 GB/s.
    expectWithin(0.1, summary.completionSeconds, (20e9 / 2 ** 30) * 3.2 + 20e9 / (25e9 / 8) + 20 / 3);
  });

  test("the rate limit covers the seeders' reads and the hosts' streams together", async () => {
    // The first unshelve is still waiting for the seeder when the others arrive.
    const unshelves = 'count = 3\nover = "9s"';
    const cloud = { state: 'unread', count: 3, baseMB: 5, origin: 'budget = "1MB/s"', hosts: 'novaTime = "0s"' };
    const { storeBytes, seederBytes, completionSeconds } = await summaryOf({ ...cloud, unshelves });
    expect(seederBytes).toBeGreaterThan(0);
    expect(completionSeconds).toBeGreaterThan((storeBytes + seederBytes) / 1e6);
  });

  test.for([1, 20])('the store sends the file size of each compressed snapshot (%i unshelves)', async (count) => {
    const cloud = { state: 'unread', snapshots: 'fileSize = "25MB"', count, unshelves: `count = ${count}` };
    const { storeBytes, seederBytes, withoutQuarry } = await summaryOf(cloud);
    for (const bytes of [storeBytes, withoutQuarry.storeBytes]) expectWithin(0.01, bytes, count * 25e6);
    // Only a single unshelve waits for the seeder, which sends it uncompressed chunks.
    expect(seederBytes > 49e6).toBe(count === 1);
  });

  test.for(['rate = "10Mbit/s"', 'budget = "1MB/s"'])(
    'replicated snapshots on CPU-bound hosts do not depend on a slow store (%s)',
    async (origin) => {
      const cloud = { hosts: 'link = "25Gbit/s"', count: 40, baseMB: 20_000 };
      const fast = await summaryOf(cloud, { bytes: 4000, time: 8 });
      const slow = await summaryOf({ ...cloud, origin }, { bytes: 4000, time: 8 });
      expect(slow).toMatchObject({ storeBytes: 0, seederBytes: 0, bottleneck: 'hostCpu' });
      expectWithin(0.1, slow.completionSeconds, fast.completionSeconds);
    },
  );

  test('images that are smaller than a chunk of the model keep their size in the store', async () => {
    const { storeBytes, withoutQuarry } = await summaryOf({ state: 'unread' }, { bytes: 2500, time: 4 });
    for (const bytes of [storeBytes, withoutQuarry.storeBytes]) expectWithin(0.01, bytes, 20 * 100e6);
  });

  test('a dead host causes store reads only if there is no second replica', async () => {
    expect((await summaryOf({ hosts: 'dead = 1' })).storeBytes).toBe(0);
    expectWithin(0.001, (await summaryOf({ hosts: 'dead = 1\nreplicas = 1' })).storeBytes, 2 * 100e6);
  });
});

describe('for each kind of bottleneck', () => {
  const quick = 'novaTime = "0s"\n';
  test.for<readonly [Summary['bottleneck'], Cloud]>([
    ['hostLink', { hosts: `${quick}link = "10MB/s"` }],
    ['hostCpu', { hosts: `${quick}cpuPerGB = "100s"\ncores = 2` }],
    ['hostDisk', { hosts: `${quick}diskWrite = "15MB/s"` }],
    ['storeLink', { hosts: quick, state: 'unread', origin: 'rate = "100MB/s"' }],
    ['storeLimit', { hosts: quick, state: 'unread', origin: 'budget = "50MB/s"' }],
    ['arrivals', { hosts: quick, unshelves: 'over = "20s"' }],
  ])('reports %s, and a scaled model agrees with the unscaled one', async ([bottleneck, cloud]) => {
    const exact = await summaryOf(cloud, UNSCALED);
    const scaled = await summaryOf(cloud, { bytes: 8, time: 2 });
    expect([exact.bottleneck, scaled.bottleneck]).toEqual([bottleneck, bottleneck]);
    expectWithin(0.15, scaled.completionSeconds, exact.completionSeconds);
    expectWithin(0.02, scaled.withoutQuarry.completionSeconds, exact.withoutQuarry.completionSeconds);
    expect(Math.abs(scaled.storeBytes - exact.storeBytes)).toBeLessThan(0.02 * exact.withoutQuarry.storeBytes);
  });
});

test.for([
  { count: 1, baseMB: 500_000 },
  { count: 3000, baseMB: 10_000 },
  { count: 20, baseMB: 10_000, unshelves: 'over = "1h"' },
  { count: 20, baseMB: 10_000, state: 'seeded', origin: 'budget = "1MB/s"' },
])('simulates a large scenario with a bounded amount of work (%o)', { timeout: 600_000 }, async (cloud) => {
  const { storm } = expandToModel(scenarioOf(cloud), { seed: 1 });
  const { events, report } = await simulate(storm, {});
  expect(report.finished).toBe(cloud.count);
  expect(events).toBeLessThan(5_000_000);
});

test("a host's time in the HTML report excludes idle time, and counts concurrent unshelves once", async () => {
  const images = [0, 1, 2].map((pack) => ({ name: `vm${pack}`, runs: [{ pack, firstChunk: 0, chunkCount: 40 }] }));
  const unshelves = [0, 0, 300_000].map((atMs, image) => ({ host: 0, image, atMs }));
  const storm = tinyStorm({ packs: images.map(() => ({ chunks: 40 })), images, unshelves });
  const prediction = await predict(simulate, { storm, scale: UNSCALED }, {});
  const [first = 0, second = 0, late = 0] = prediction.quarry.unshelves.map(
    ({ atMs, runningMs = NaN }) => runningMs - atMs,
  );
  const elapsedMs = htmlReport(prediction, '').frames[0]?.hosts[0]?.elapsedMs;
  expect(elapsedMs).toBeCloseTo(Math.max(first, second) + late);
  expect(elapsedMs).toBeLessThan(60_000);
});
