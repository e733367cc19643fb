import { createSeededRandom } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import type { SegmentUpdate } from '../../src/segments/segment-messages.ts';
import { GBIT, MIB, ModelCluster, range } from './model-cluster.ts';
import type { HostOptions } from './model-cluster.ts';

const image = range(32);
const IMAGE_BYTES = 32 * 16 * MIB;
const BOUND_MS = (1000 * IMAGE_BYTES) / GBIT;

/** Creates a seeder, the given hosts, and then `count` honest hosts that need the image. */
function storm(count: number, first: readonly HostOptions[] = [], cluster = new ModelCluster()) {
  const seeder = cluster.add({ isSeeder: true, has: image });
  const others = first.map((options) => cluster.add(options));
  const hosts = cluster.addMany(count, () => ({ needs: image }));
  return {
    cluster,
    seeder,
    others,
    hosts,
    readAmplification: () => seeder.sentBytes / (image.length * cluster.segmentBytes),
  };
}

describe('a cluster of honest hosts', () => {
  it.each([1, 4, 30])(
    'distributes an image to %i hosts at nearly link speed, reading it from the seeder once',
    (count) => {
      const { cluster, hosts, readAmplification } = storm(count);
      expect(cluster.run(hosts)).toBeLessThan(1.25 * BOUND_MS);
      expect(readAmplification()).toBeCloseTo(1);
      for (const { finished } of hosts) expect(Math.max(...finished.map((n, at) => n - at))).toBeLessThan(16);
    },
  );

  it('sends each segment into each zone once', () => {
    const cluster = new ModelCluster();
    cluster.add({ isSeeder: true, has: image });
    const hosts = cluster.addMany(15, (index) => ({ needs: image, zone: `${index % 3}` }));
    const entries = new Set<string>();
    while (cluster.run(hosts, 1) > 0)
      for (const { streams, zone, peer } of hosts)
        for (const [n, { source }] of streams)
          if (source && cluster.hosts.get(source)?.zone !== zone) entries.add(peer + n);
    expect(entries.size).toBe(3 * image.length);
  });

  it.each([1, 10])('saturates the link of a seeder that is %i times as fast as a host', (factor) => {
    const cluster = new ModelCluster();
    cluster.add({ isSeeder: true, has: range(20 * 8), up: factor * GBIT });
    const hosts = cluster.addMany(20, (index) => ({ needs: range(8, 8 * index) }));
    expect(cluster.run(hosts)).toBeLessThan((1.2 * 5 * BOUND_MS) / factor);
  });

  it('reads from each seeder only the segments that it has, and lets a seeder fetch from a node', () => {
    const cluster = new ModelCluster();
    const seeders = [range(16), range(16, 16)].map((has) => cluster.add({ isSeeder: true, has }));
    cluster.add({ has: range(8, 32) });
    const hosts = [
      cluster.add({ isSeeder: true, needs: range(8, 32) }),
      ...cluster.addMany(4, () => ({ needs: range(40) })),
    ];
    expect(cluster.run(hosts)).toBeLessThan(2 * BOUND_MS);
    expect(seeders.map(({ sentBytes }) => Math.round(sentBytes / cluster.segmentBytes))).toEqual([16, 16]);
  });

  it('prefers a node over a seeder as the source', () => {
    const { cluster, hosts, readAmplification } = storm(3, [{ has: image }]);
    cluster.run(hosts);
    expect(readAmplification()).toBe(0);
  });

  it.each([1, 0.5, 0.3].flatMap((speed) => [1, 6].map((readers) => ({ speed, readers }))))(
    'reads at most 2% from the seeder if a node has $speed of the link speed of its $readers readers',
    ({ speed, readers }) => {
      const cluster = new ModelCluster(2 * MIB, GBIT / 8);
      const seeder = cluster.add({ isSeeder: true, has: range(300), up: 10 * GBIT });
      cluster.add({ has: range(300), up: (speed * GBIT) / 8 });
      const each = 300 / readers;
      const hosts = cluster.addMany(readers, (index) => ({ needs: range(each, each * index) }));
      expect(cluster.run(hosts)).toBeLessThan((1.1 * 1000 * 600 * MIB) / ((speed * GBIT) / 8));
      expect(seeder.sentBytes / (600 * MIB)).toBeLessThanOrEqual(0.02);
    },
  );

  it('does not move a host to the seeder because its own link is slow', () => {
    const { cluster, hosts, seeder } = storm(2);
    cluster.run(hosts);
    cluster.run([cluster.add({ needs: image, down: GBIT / 20 })]);
    // The scheduler can probe each node against the seeder once.
    expect(seeder.sentBytes / cluster.segmentBytes).toBeLessThanOrEqual(image.length + 2);
  });

  it('reads each segment from the origin once, even when the seeder dies', () => {
    const cluster = new ModelCluster();
    const seeder = cluster.add({ isSeeder: true, has: image });
    const hosts = cluster.addMany(12, () => ({ needs: image, hasOrigin: true }));
    cluster.run(hosts, BOUND_MS / 3);
    cluster.remove(seeder);
    expect(cluster.run(hosts)).toBeLessThan(1.2 * BOUND_MS);
    expect((seeder.sentBytes + cluster.origin.sentBytes) / IMAGE_BYTES).toBeLessThan(1.05);
  });

  it.each([2.5e6, 200e3])(
    'suspends no host and resends nothing from the seeder if all links carry %i bytes per second',
    (link) => {
      const { cluster, hosts, readAmplification } = storm(6, [], new ModelCluster(MIB / 2, link));
      cluster.run(hosts);
      expect([readAmplification().toFixed(2), cluster.everSuspended.size]).toEqual(['1.00', 0]);
    },
  );

  it.each(range(6))(
    'suspends no host and resends little from the seeder if all hosts freeze intermittently (seed %i)',
    (seed) => {
      const random = createSeededRandom(seed);
      const cluster = new ModelCluster(2 * MIB, 12.5e6);
      const stutter = () => {
        const isFrozen = range(200).map(() => random.next() < 0.3);
        return (nowMs: number) => isFrozen[Math.floor(nowMs / 400)] === true;
      };
      const seeder = cluster.add({ isSeeder: true, has: image, isFrozen: stutter() });
      const hosts = cluster.addMany(12, () => ({ needs: image, isFrozen: stutter() }));
      expect(cluster.run(hosts)).toBeLessThan(25_000);
      expect(cluster.everSuspended.size).toBe(0);
      expect(seeder.sentBytes / (64 * MIB)).toBeLessThan(1.03);
    },
  );

  it.each([2500, 3500, 4500].flatMap((busyMs) => [250, 750].map((laterMs) => ({ busyMs, laterMs }))))(
    'avoids resending segments from the seeder if all nodes are busy for $busyMs ms and recover $laterMs ms apart',
    ({ busyMs, laterMs }) => {
      const { cluster, hosts, readAmplification } = storm(4);
      cluster.run(hosts, 1500);
      for (const host of hosts) host.up = GBIT / 50;
      cluster.run(hosts, busyMs);
      for (const host of hosts) {
        host.up = GBIT;
        cluster.run(hosts, laterMs);
      }
      cluster.run(hosts);
      expect(readAmplification()).toBeLessThan(1.03);
    },
  );

  it.each([0, 0.01])('waits for a seeder that is throttled to %f of its speed for a minute', (factor) => {
    const cluster = new ModelCluster();
    const seeder = cluster.add({ isSeeder: true, has: image });
    const hosts = cluster.addMany(6, () => ({ needs: image, hasOrigin: true }));
    cluster.run(hosts, 1200);
    seeder.up = factor * GBIT;
    cluster.run(hosts, 60_000);
    for (const host of hosts) expect(cluster.nowMs - host.spreadAtMs).toBeLessThan(1500);
    seeder.up = GBIT;
    expect(cluster.run(hosts)).toBeLessThan(1.3 * BOUND_MS);
    expect([cluster.origin.sentBytes, cluster.everSuspended.size]).toEqual([0, 0]);
    expect(seeder.sentBytes / IMAGE_BYTES).toBeLessThan(1.03);
  });

  it.each([{ up: GBIT / 10 }, { up: GBIT / 10, down: GBIT / 10 }])(
    'barely delays the other hosts if two hosts have slow links: %o',
    (links) => {
      const slow = { ...links, needs: image };
      const { cluster, hosts, readAmplification } = storm(14, [slow, slow]);
      expect(cluster.run(hosts)).toBeLessThan(BOUND_MS + 5000);
      expect(readAmplification()).toBeLessThan(1.2);
    },
  );

  it('lets a new tracker adopt the running streams, regardless of the order in which hosts connect', () => {
    const { cluster, hosts, readAmplification } = storm(12);
    cluster.run(hosts, 1800);
    const before = hosts.map(({ streams }) => [...streams.values()]);
    cluster.replaceTracker();
    for (const host of [...cluster.hosts.values()].reverse()) cluster.connect(host);
    expect(cluster.scheduler.stats().streams).toBe(before.flat().length);
    cluster.run(hosts);
    expect(cluster.assignments).toBe(12 * image.length);
    expect(readAmplification()).toBeCloseTo(1);
  });
});

describe('slow sources', () => {
  it.each([
    [0, 1],
    [30e3, 1],
    [600e3, 1],
    [GBIT / 10, 1],
    [600e3, 10],
    [GBIT / 10, 10],
  ])('falls back to the seeder if a node sends only %i bytes per second to %i hosts', (up, count) => {
    const { cluster, hosts } = storm(count, [{ has: image, up }]);
    // In the model, a slow stream still occupies its share of the reader's link, so give the reader a faster link.
    for (const host of hosts) host.down = 4 * GBIT;
    expect(cluster.run(hosts)).toBeLessThan(BOUND_MS + 10_000);
  });

  it.each([4e6, 8e6, GBIT / 10])('keeps a slow source for a background download (%i bytes per second)', (up) => {
    const { cluster, readAmplification } = storm(0, [{ has: image, up }]);
    expect(cluster.run([cluster.add({ needs: image, isBackground: true })])).toBeLessThan((1100 * IMAGE_BYTES) / up);
    expect(readAmplification()).toBe(0);
  });

  const throttled = (update: SegmentUpdate): SegmentUpdate => ({
    ...update,
    progress: update.progress.map((each) => ({ ...each, isThrottled: true })),
  });

  it.each([2e5, 1e6, 16e6])(
    'keeps the source of a reader that its own download limit holds back (%i bytes per second)',
    (down) => {
      const { cluster, readAmplification } = storm(0, [{ has: image }]);
      const host = cluster.add({ needs: image, down, falsify: throttled });
      cluster.run([host], 60_000);
      expect(readAmplification()).toBe(0);
    },
  );

  it('replaces a stalled source once the download limit no longer holds the reader back', () => {
    const { cluster } = storm(0, [{ has: image, up: 1000 }]);
    const host = cluster.add({
      needs: image,
      falsify: (update) => (cluster.nowMs < 20_000 ? throttled(update) : update),
    });
    expect(cluster.run([host])).toBeLessThan(BOUND_MS + 35_000);
  });

  it.each([1500, 2500, 6000, 8000])('keeps the source of a background download that stalls for %i ms', (ms) => {
    const { cluster, readAmplification } = storm(0, [{ has: image, up: 8e6 }]);
    const host = cluster.add({ needs: image, isBackground: true });
    cluster.run([host], 3000);
    host.down = 1000;
    cluster.run([host], ms);
    host.down = GBIT;
    expect(cluster.run([host])).toBeLessThan((1100 * IMAGE_BYTES) / 8e6);
    expect(readAmplification()).toBe(0);
  });

  it.each([
    { isAwaited: false, maxMs: 35_000 },
    { isAwaited: true, maxMs: 10_000 },
  ])(
    'replaces a stopped source of a background download within $maxMs ms (a user is waiting: $isAwaited)',
    ({ isAwaited, maxMs }) => {
      const { cluster } = storm(0, []);
      const source = cluster.add({ has: image, up: 8e6 });
      const hosts = [true, !isAwaited].map((isBackground) =>
        cluster.add({ needs: image, isBackground, down: 4 * GBIT }),
      );
      cluster.run(hosts, 3000);
      source.up = 0;
      expect(cluster.run(isAwaited ? hosts.slice(1) : hosts)).toBeLessThan(BOUND_MS + maxMs);
    },
  );

  it('quickly replaces a stopped source if a user is waiting downstream of a background download', () => {
    const cluster = new ModelCluster();
    const needs = range(4);
    cluster.add({ isSeeder: true, has: needs });
    const source = cluster.add({ has: needs, up: 8e6 });
    const relay = cluster.add({ needs, isBackground: true });
    cluster.run([relay], 1000);
    const awaited = cluster.add({ needs });
    cluster.run([awaited], 500);
    expect(Array.from(awaited.streams.values(), (stream) => stream.source)).toContain(relay.peer);
    source.up = 0;
    expect(cluster.run([awaited])).toBeLessThan(10_000);
  });

  it.each([0, 30e3, 600e3])(
    'replaces a source that sends only %i bytes per second, even for a background download',
    (up) => {
      const { cluster } = storm(0, [{ has: image, up }]);
      const host = cluster.add({ needs: image, isBackground: true, down: 4 * GBIT });
      expect(cluster.run([host])).toBeLessThan(BOUND_MS + 10_000);
    },
  );

  it.each([30e3, 600e3, GBIT / 10])('replaces a slow source with other nodes (%i bytes per second)', (up) => {
    const { cluster, hosts, readAmplification } = storm(1, [{ has: image, up }, { has: image }, { has: image }]);
    expect(cluster.run(hosts)).toBeLessThan(BOUND_MS + 3000);
    expect(readAmplification()).toBe(0);
  });

  it.each([1, 3, 6].flatMap((slow) => [1, 5].map((readers) => ({ slow, readers }))))(
    'limits the cost of slow sources to 12 s or 4x the ideal time ($slow slow hosts, $readers readers)',
    ({ slow, readers }) => {
      for (const [segmentBytes, segments] of [
        [2 * MIB, 4],
        [2 * MIB, 48],
        [16 * MIB, 32],
      ] as const)
        for (const up of [0, 3e3, 30e3, 150e3, 600e3, 2e6, 5e6, 12e6, 50e6]) {
          const cluster = new ModelCluster(segmentBytes);
          cluster.add({ isSeeder: true, has: range(segments) });
          cluster.addMany(slow, () => ({ has: range(segments), up }));
          // In the model, a slow stream still occupies its share of the reader's link, so give the reader a faster
          // link.
          const hosts = cluster.addMany(readers, () => ({ needs: range(segments), down: 4 * GBIT }));
          const boundMs = (1000 * segments * segmentBytes) / GBIT;
          const mayStay = 4 * slow * up >= GBIT;
          const limitMs = Math.max(boundMs + 12_000, mayStay ? 4 * boundMs : 0);
          expect(cluster.run(hosts), `${segments} segments of ${segmentBytes} bytes at ${up} B/s`).toBeLessThan(
            limitMs,
          );
        }
    },
  );

  it('keeps a slow source if there is no alternative', () => {
    const cluster = new ModelCluster();
    cluster.add({ has: range(4), up: 200e3 * 4 });
    expect(cluster.run([cluster.add({ needs: range(4) })])).toBeLessThan(90_000);
    expect(cluster.assignments).toBe(4);
  });
});

describe('malicious hosts', () => {
  const withProgress =
    (permille: number) =>
    (update: SegmentUpdate): SegmentUpdate => ({
      ...update,
      progress: update.progress.map((each) => ({ ...each, permille })),
    });
  const accuse = (update: SegmentUpdate): SegmentUpdate => ({
    ...update,
    ended: update.progress.map((each) => ({ ...each, outcome: 'corrupt' })),
  });
  const attackers: Record<string, HostOptions> = {
    'advertises all segments but sends nothing': { has: image, up: 0 },
    'fetches segments but relays nothing': { needs: image, up: 0 },
    'reports progress but receives nothing': { needs: image, down: 0, falsify: withProgress(990) },
    'hides its progress': { needs: image, up: 0, falsify: withProgress(0) },
    'receives nothing': { needs: image, down: 0 },
    'receives a trickle': { needs: image, down: 1e6 },
    'never reports': { needs: image, isFrozen: () => true },
    'falsely reports its sources as corrupt': { needs: image, falsify: accuse },
  };

  describe.each([1, 3])('an attacker with %i certificates', (count) => {
    it.each(Object.keys(attackers))(
      'delays other hosts by at most about ten seconds if a malicious host %s',
      (kind) => {
        const { cluster, hosts } = storm(
          10,
          range(count).map(() => attackers[kind] ?? {}),
        );
        expect(cluster.run(hosts)).toBeLessThan(BOUND_MS + 11_000);
      },
    );
  });

  it.each(Object.keys(attackers))(
    'lets a single host fall back to the origin despite a malicious host that %s',
    (kind) => {
      const cluster = new ModelCluster();
      cluster.add({ ...attackers[kind], hasOrigin: true });
      expect(cluster.run([cluster.add({ needs: image, hasOrigin: true })])).toBeLessThan(BOUND_MS + 11_000);
    },
  );

  it.each([0, GBIT])(
    'keeps the seeder available when one host requests many segments and reads %i bytes per second',
    (down) => {
      const cluster = new ModelCluster();
      cluster.add({ isSeeder: true, has: range(8000) });
      cluster.add({ needs: range(7000, 1000), down });
      const idle = cluster.add({ needs: [9000] });
      cluster.run([idle], 1000);
      expect(cluster.run(cluster.addMany(4, () => ({ needs: image })))).toBeLessThan(2.2 * BOUND_MS);
    },
  );

  it('prevents a slow reader from monopolizing the only holder', () => {
    const cluster = new ModelCluster();
    cluster.add({ has: image });
    cluster.run([cluster.add({ needs: image, down: 1e6 })], 1000);
    expect(cluster.run([cluster.add({ needs: image })])).toBeLessThan(5 * BOUND_MS + 3000);
  });

  it('keeps using the only holder even if two hosts falsely report it as corrupt', () => {
    const cluster = new ModelCluster();
    cluster.add({ has: image });
    cluster.addMany(2, () => ({ needs: image, falsify: accuse }));
    expect(cluster.run([cluster.add({ needs: image })])).toBeLessThan(BOUND_MS + 11_000);
  });

  it('keeps a malicious host suspended when it reconnects, but not indefinitely', () => {
    const { cluster, hosts, others } = storm(6, [{ has: image, up: 0 }]);
    const suspended = () => cluster.scheduler.stats().suspended.map(({ peer }) => peer);
    cluster.run(hosts);
    for (const attacker of others) cluster.connect(attacker);
    expect(suspended()).toEqual(others.map(({ peer }) => peer));
    cluster.run([cluster.add({ needs: [9000] })], 20_000);
    expect(suspended()).toEqual([]);
  });
});
