// Scenarios for individual monitor rules. Each threshold lies between the results with and without the rule.
import { globSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { describe, expect, it } from 'vitest';
import type { SegmentUpdate } from '../../src/segments/segment-messages.ts';
import { GBIT, MIB, ModelCluster, range } from './model-cluster.ts';
import type { HostOptions } from './model-cluster.ts';

const image = range(32);

/** Creates a seeder, the given hosts, and then `count` honest hosts that need the segments in `needs`. */
function storm(count: number, first: readonly HostOptions[] = [], needs = image) {
  const cluster = new ModelCluster();
  const seeder = cluster.add({ isSeeder: true, has: needs });
  const others = first.map((options) => cluster.add({ needs, ...options }));
  const hosts = cluster.addMany(count, () => ({ needs }));
  return { cluster, seeder, others, hosts };
}

const times = (count: number, options: HostOptions): HostOptions[] => range(count).map(() => options);

const reporting =
  (change: (permille: number) => number) =>
  (update: SegmentUpdate): SegmentUpdate => ({
    ...update,
    progress: update.progress.map((each) => ({ ...each, permille: change(each.permille) })),
  });

it('has a test for every scenario cited by a scheduler rule', () => {
  const root = resolve(import.meta.dirname, '../..');
  const textOf = (pattern: string): string =>
    globSync(pattern, { cwd: root })
      .map((file) => readFileSync(join(root, file), 'utf8'))
      .join('');
  const tests = textOf('test/**/*.test.ts');
  const named = Array.from(textOf('src/scheduler/*.ts').matchAll(/Scenario: "(.+?)"/g), ([, name = '']) => name);
  expect(named).not.toEqual([]);
  expect(named.filter((name) => !tests.includes(name))).toEqual([]);
});

describe('the tracker', () => {
  it('detects an adopted stream whose relay stopped before a tracker takeover', () => {
    const { cluster, hosts } = storm(6);
    cluster.run(hosts, 2500);
    cluster.replaceTracker();
    hosts[0]?.streams.clear();
    for (const host of cluster.hosts.values()) cluster.connect(host);
    expect(cluster.run(hosts)).toBeLessThan(6000);
  });

  it('does not penalize any source after the tracker itself was paused', () => {
    const { cluster, hosts, seeder } = storm(1, [{ has: image, needs: [] }]);
    cluster.run(hosts, 1200);
    cluster.nowMs += 4500;
    cluster.run(hosts);
    expect(seeder.sentBytes).toBe(0);
  });

  it('does not reassign streams when slow links make progress coarse-grained', () => {
    const cluster = new ModelCluster(MIB, 600e3);
    cluster.add({ isSeeder: true, has: image });
    const falsify = reporting((permille) => permille - (permille % 250));
    cluster.run(cluster.addMany(4, () => ({ needs: image, falsify })));
    expect(cluster.assignments).toBe(4 * image.length);
  });
});

describe('slow readers', () => {
  it('keeps the only source node of a reader that lags because of its own slow link', () => {
    const { cluster, hosts, seeder } = storm(1);
    cluster.run(hosts);
    cluster.run([cluster.add({ needs: image, down: GBIT / 8 })]);
    expect(seeder.sentBytes / cluster.segmentBytes).toBeLessThan(1.2 * image.length);
  });

  it('does not make a dismissed slow reader the first reader again', () => {
    const { cluster, hosts } = storm(12, times(3, { down: GBIT / 40 }));
    expect(cluster.run(hosts)).toBeLessThan(15_000);
  });

  it('compares a slow first reader with a reader that has already finished', () => {
    const { cluster, hosts, others } = storm(12, times(6, {}));
    cluster.run(hosts, 1000);
    for (const host of others) host.down = GBIT / 10;
    expect(cluster.run(hosts)).toBeLessThan(17_000);
  });

  it('demotes a reader to a leaf if all of its sources appear to lag', () => {
    const { cluster, hosts } = storm(12, times(4, { up: 0, falsify: reporting(() => 0) }));
    expect(cluster.run(hosts)).toBeLessThan(21_000);
  });

  it('restores the upload slots that honest sources lost to a slow reader', () => {
    const cluster = new ModelCluster();
    cluster.addMany(4, () => ({ needs: image, hasOrigin: true, down: 0, falsify: reporting(() => 990) }));
    expect(cluster.run(cluster.addMany(12, () => ({ needs: image, hasOrigin: true })))).toBeLessThan(14_000);
  });

  it('treats a reader as a leaf for as long as it is slow', () => {
    const { cluster, hosts } = storm(1, times(4, { down: 0 }));
    expect(cluster.run(hosts)).toBeLessThan(16_000);
  });
});

describe('stalled readers', () => {
  /**
   * Stops one of 21 readers of a single segment two thirds of the way through. Returns the time that the others take.
   */
  function timeWithStopAt(position: number): number {
    const { cluster, hosts } = storm(position, [], [0]);
    const stopping = cluster.add({ needs: [0], down: 20e6 });
    hosts.push(...cluster.addMany(20 - position, () => ({ needs: [0] })));
    cluster.run(hosts, 550);
    stopping.down = 0;
    return cluster.run(hosts);
  }

  it('replaces a first reader that stops late in a single-segment image', () => {
    expect(timeWithStopAt(0)).toBeLessThan(15_000);
  });

  it('reassigns the downstream readers of a relay that stops in the middle of a tree', () => {
    expect(timeWithStopAt(1)).toBeLessThan(10_000);
  });

  it('delays a small image only briefly if one reader never reports progress', () => {
    const { cluster, hosts } = storm(3, [], [0]);
    cluster.add({ needs: [0], isFrozen: () => true });
    hosts.push(...cluster.addMany(17, () => ({ needs: [0] })));
    expect(cluster.run(hosts)).toBeLessThan(3000);
  });

  it('replaces a frozen first reader before its streams time out', () => {
    const { cluster, hosts } = storm(10, [{ isFrozen: (nowMs) => nowMs > 2200 }]);
    expect(cluster.run(hosts)).toBeLessThan(6300);
  });
});

describe('an eight-second stall of the only source', () => {
  function timeAfterStall(readers: number): number {
    const cluster = new ModelCluster();
    const source = cluster.add({ has: image });
    const hosts = cluster.addMany(readers, () => ({ needs: image }));
    cluster.run(hosts, 1000);
    source.up = 0;
    cluster.run(hosts, 8000);
    source.up = GBIT;
    return cluster.run(hosts);
  }

  it('resumes reading from the only source as soon as it recovers', () => {
    expect(timeAfterStall(1)).toBeLessThan(10_000);
  });

  it('lets a reader relay segments again soon after its source recovers', () => {
    expect(timeAfterStall(4)).toBeLessThan(5000);
  });
});
