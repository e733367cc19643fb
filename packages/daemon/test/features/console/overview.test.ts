// Runs real meters, reporters, trackers and report tables on a virtual clock. Only the downloads are simulated.
import type { Overview } from '@quarry/summaries';
import type { DownloadEnd } from '@quarry/content';
import { createDailyTotals, createDownloadTable, dayOf, sumDays, type DownloadVia } from '@quarry/download/history';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createLocalCluster } from '../../../../tracker/test/support/local-cluster.ts';
import type { HostOptions, LocalCluster } from '../../../../tracker/test/support/local-cluster.ts';
import { createDownloadMeter } from '../../../src/features/console/download-meter.ts';
import { makeOverview } from '../../../src/features/console/make-overview.ts';
import { reportChannel } from '../../../src/features/console/report-messages.ts';
import type { HostReport } from '../../../src/features/console/report-messages.ts';
import { createReportTable } from '../../../src/features/console/report-table.ts';
import type { ReportTable } from '../../../src/features/console/report-table.ts';
import { startReporter } from '../../../src/features/console/reporter.ts';
import { serveReports } from '../../../src/features/console/serve-reports.ts';
import { sumSavings } from '../../../src/features/console/sum-savings.ts';

const quiet = reportChannel.update.decode(new Uint8Array());
const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

function overviewOf(clock: Clock, table: ReportTable): Overview {
  const hosts = table.hosts();
  const members = new Map(hosts.filter(({ report }) => report).map((host) => [host.peer, host]));
  const times = { nowMs: clock.now(), wallMs: clock.wallMs(), limitBytesPerSecond: Infinity };
  return makeOverview({ ...times, hosts, members, names: new Map(), traffic: table.traffic() });
}

function addHost({ clock, add }: LocalCluster, name: string, options: HostOptions = {}) {
  const downloads = createDownloadTable({ clock });
  const totals = createDailyTotals({ clock, history: () => downloads.history(), onChange() {} });
  downloads.onEnded(totals.addDownload);
  const host = add(name, options);
  const table = createReportTable(clock, []);
  const received: HostReport[] = [];
  const handle: ReportTable['handle'] = (from, report) => void (received.push(report) && table.handle(from, report));
  const reportTotals = serveReports(host.tracker, { table: { ...table, handle }, ownDays: totals.days, onChange() {} });
  let sentBytes = 0;
  const originBytes = () => ({ sentBytes, storeBytes: sentBytes });
  const meter = createDownloadMeter({ clock, downloads, originBytes, onStoreBytes: totals.addSent });
  const stop = startReporter({
    clock,
    logger: silentLogger,
    client: host.client,
    meter,
    days: totals.days,
    onTracker: (tracker, days) => table.note(tracker, days),
    onDeparted: (hosts) => hosts.forEach((one) => table.adopt(one)),
    onReport: ({ days }) => void (days.length > 0 && reportTotals()),
    state: () => ({
      ...quiet,
      stats: { ...quiet.stats, rssBytes: clock.now() },
    }),
    ended: () => downloads.recent().slice(0, 12),
    endedCount: () => downloads.history().length,
  });
  host.start();
  /** Simulates a download in ten steps, each with 100 kB from the cache, 200 kB from a peer and 300 kB from Glance. */
  const download = async (durationMs: number, via: DownloadVia = 'gateway', end: DownloadEnd = { result: 'ok' }) => {
    const progress = { peer: 0, seeder: 0, origin: 0, missingBytes: 6e6 };
    const running = downloads.begin({ image: 'secret', via, totalBytes: 6e6 });
    running.follow({ progress: () => progress });
    for (let step = 0; step < 10; step += 1) {
      await clock.sleep(durationMs / 10);
      progress.peer += 2e5;
      progress.origin += 3e5;
      progress.missingBytes -= 6e5;
      sentBytes += 3e5;
    }
    running.end(end);
  };
  const kill = (): void => {
    host.kill();
    stop();
  };
  const savings = () => sumSavings(table.hosts(), clock.wallMs());
  return { downloads, download, totals, received, kill, savings, overview: () => overviewOf(clock, table) };
}

test.each([10, 900, 2500, 20_000])(
  'the overview counts each %i ms download exactly once, even after a tracker failover',
  async (ms) => {
    const cluster = createLocalCluster();
    const { clock, random } = cluster;
    const first = addHost(cluster, 'A', { role: 'seeder' });
    const second = addHost(cluster, 'B', { role: 'seeder' });
    const nodes = [addHost(cluster, 'c'), addHost(cluster, 'd')];
    await clock.advance(5000);
    for (const node of nodes)
      for (let count = 0; count < 3; count += 1) clock.after(random.next() * 3000, () => void node.download(ms));
    await clock.advance(ms + 7000);

    const { store, hosts } = first.overview();
    expect(sum(store.sentBytes)).toBeCloseTo(6 * 3e6, -2);
    expect(sum(store.deliveredBytes)).toBeCloseTo(6 * 6e6, -2);
    expect(first.savings().today).toEqual({ requestedBytes: 36e6, sentBytes: 18e6, savedBytes: 18e6 });
    const bottleneck = ms < 500 ? 'other' : 'store'; // a fast download has no bottleneck
    const each = { downloads: { running: 0, done: 3, failed: 0 }, totalBytes: 18e6, bottleneck };
    expect(hosts).toMatchObject([each, each]);
    for (const { elapsedMs } of hosts) expect(Math.abs(elapsedMs - ms - 1500)).toBeLessThanOrEqual(1500);

    first.totals.addSent(5);
    await clock.advance(2000);
    first.kill();
    await clock.advance(10_000);
    expect(second.savings().today).toEqual({ requestedBytes: 36e6, sentBytes: 18e6 + 5, savedBytes: 18e6 - 5 });
    expect(second.overview()).toMatchObject({ hosts });
    const { length } = second.received;
    await clock.advance(30_000);
    expect(second.received).toHaveLength(length);
  },
);

test.each(['before', 'after'])(
  'the savings keep the totals of hosts that left %s the next tracker joined',
  async (when) => {
    const cluster = createLocalCluster();
    const first = addHost(cluster, 'A', { role: 'seeder' });
    const addSecond = () => addHost(cluster, 'B', { role: 'seeder' });
    const early = when === 'after' ? addSecond() : undefined;
    const nodes = Array.from('cdefghijkmnopqrstuvw', (name) => addHost(cluster, name));
    await cluster.clock.advance(5000);
    for (const node of nodes) void node.download(1000);
    await cluster.clock.advance(5000);
    for (const node of nodes) node.kill();
    await cluster.clock.advance(15_000);
    const second = early ?? addSecond();
    await cluster.clock.advance(5000);
    first.kill();
    await cluster.clock.advance(10_000);
    expect(second.savings().week).toEqual({ requestedBytes: 120e6, sentBytes: 60e6, savedBytes: 60e6 });
  },
);

test('the savings count each day in its periods, and a day without requested bytes by its delivered bytes', () => {
  const wallMs = Date.UTC(2027, 0, 20, 12);
  const bytesBySource = { local: 70, peer: 20, seeder: 0, origin: 10 };
  const day = (ago: number) => ({ ...sumDays([]), day: dayOf(wallMs) - ago, bytesBySource, sentBytes: 10 });
  const days = [{ ...day(0), requestedBytes: 40 }, { ...day(6), requestedBytes: undefined }, day(7)];
  expect(sumSavings([{ days }], wallMs)).toEqual({
    today: { requestedBytes: 40, sentBytes: 10, savedBytes: 30 },
    week: { requestedBytes: 140, sentBytes: 20, savedBytes: 120 },
  });
});

test('prefetches and signing count as store reads but not deliveries, and later downloads replace them in the list', async () => {
  const cluster = createLocalCluster();
  const seeder = addHost(cluster, 'A', { role: 'seeder' });
  const [early, late] = [addHost(cluster, 'c'), addHost(cluster, 'd')];
  await cluster.clock.advance(5000);
  for (const via of ['prefetch', 'seed'] as const) void early.download(3000, via);
  await cluster.clock.advance(70_000);
  const { store, hosts } = seeder.overview();
  expect(sum(store.deliveredBytes)).toBe(0);
  expect(seeder.savings().week).toEqual({ requestedBytes: 0, sentBytes: 6e6, savedBytes: -6e6 });
  expect(hosts).toMatchObject([{ host: 'c', downloads: { done: 2 } }]);

  void late.download(60_000);
  await cluster.clock.advance(8000);
  expect(seeder.overview().hosts).toMatchObject([
    { host: 'd', downloads: { running: 1 }, bytesBySource: { peer: 2e5 } },
  ]);
  late.kill();
  await cluster.clock.advance(2000);
  expect(seeder.overview().hosts).toMatchObject([{ downloads: { running: 0, failed: 1 } }]);
});

test.each([true, false])(
  'hosts report image names to the tracker only if it is a seeder (seeder: %s)',
  async (isTrusted) => {
    const cluster = createLocalCluster();
    const tracker = addHost(cluster, 'A', {
      role: isTrusted ? 'seeder' : 'node',
      claimedRole: 'seeder',
      bootstrap: ['c'] as never[],
    });
    const node = addHost(cluster, 'c', { bootstrap: ['A'] as never[] });
    void node.download(100, 'gateway', { result: 'failed', message: `no host has secret\n${'€'.repeat(999)}` });
    await cluster.clock.advance(8000);
    expect(tracker.overview().hosts).toMatchObject([{ host: 'c', downloads: { failed: 1 } }]);
    expect(JSON.stringify(tracker.received).includes('secret')).toBe(isTrusted);
  },
);

test('ignores implausible statistics from a host, and lets a later report correct plausible ones', async () => {
  const clock = createVirtualClock();
  const table = createReportTable(clock, []);
  const notify = (report: Partial<HostReport>): void =>
    table.handle({ peer: 'malicious', host: '', zone: '', role: 'node' }, { ...quiet, ...report });
  const day = (later: number, sentBytes: number) => ({ ...sumDays([]), day: dayOf(clock.wallMs()) + later, sentBytes });
  await clock.advance(5000);
  notify({ traffic: [{ ms: 2 ** 50, sentBytes: 2 ** 50, deliveredBytes: 0 }], days: [day(0, 2 ** 50)] });
  for (let later = 2; later < 100; later += 1) notify({ days: [day(later, 1), day(-6 - later, 1)] });
  await clock.advance(5000);
  expect([sum(table.traffic().sentBytes), table.saved()[0]?.days]).toEqual([0, []]);
  for (const sentBytes of [1e12, 5]) notify({ days: [day(0, sentBytes)] });
  expect(sumSavings(table.hosts(), clock.wallMs()).week.sentBytes).toBe(5);
});

test.each([1, 5, 15])(
  'after a stall of %i s, the estimated remaining time is based on the average rate',
  async (pause) => {
    const clock = createVirtualClock();
    let peer = 0;
    const downloads = createDownloadTable({ clock });
    const progress = () => ({ peer, seeder: 0, origin: 0, missingBytes: 40e6 - peer });
    downloads.begin({ image: 'one', via: 'gateway', totalBytes: 40e6 }).follow({ progress });
    const originBytes = () => ({ sentBytes: 0, storeBytes: 0 });
    const meter = createDownloadMeter({ clock, downloads, originBytes, onStoreBytes() {} });
    for (let second = 0; second < 20 + pause; second += 1) {
      await clock.advance(1000);
      if (second < 20) peer += 1e6;
      meter.sample();
    }
    expect(meter.progress()?.etaMs).toBeCloseTo((20 + pause) * 1000);
  },
);

test('a download of unknown size never makes the total smaller than what has been received', async () => {
  const clock = createVirtualClock();
  const downloads = createDownloadTable({ clock });
  const progress = () => ({ peer: 0, seeder: 0, origin: 1000 * clock.now(), missingBytes: 0 });
  downloads.begin({ image: 'one', via: 'gateway' }).follow({ progress });
  const originBytes = () => ({ sentBytes: 0, storeBytes: 0 });
  const meter = createDownloadMeter({ clock, downloads, originBytes, onStoreBytes() {} });
  await clock.advance(1000);
  meter.sample();
  expect(meter.progress()).toMatchObject({ totalBytes: progress().origin, etaMs: null });
});

test('the overview shows a wait for a seeder while it lasts, and nothing if no download follows', async () => {
  const cluster = createLocalCluster();
  const { clock } = cluster;
  const seeder = addHost(cluster, 'A', { role: 'seeder' });
  const node = addHost(cluster, 'c');
  await clock.advance(5000);
  void node.downloads.awaitSeeder({ ref: 'secret', imageBytes: 6e6 }, () => clock.sleep(10_000));
  await clock.advance(8000);
  const downloads = { running: 1, waiting: 1, done: 0, failed: 0 };
  expect(seeder.overview().hosts).toMatchObject([{ downloads, cause: 'waiting for the seeder' }]);
  await clock.advance(10_000);
  expect(seeder.overview()).toMatchObject({ hosts: [] });

  await clock.advance(120_000);
  void node.download(1000);
  await clock.advance(4000);
  expect(seeder.overview().hosts).toMatchObject([{ downloads: { running: 0, waiting: 0, done: 1 }, elapsedMs: 1000 }]);
});

test.each([
  { when: 'after a pause', startMs: 35_400, elapsedMs: 4700, gapsMs: 32_200 },
  { when: 'after a pause between two samples', startMs: 3500, elapsedMs: 4700, gapsMs: 300 },
  { when: 'before the first ends', startMs: 2500, elapsedMs: 4000, gapsMs: 0 },
  { when: 'and ends during the first', startMs: 500, elapsedMs: 3200, gapsMs: 0 },
])(
  "a host's time is the time spent downloading if a second download starts $when",
  async ({ startMs, elapsedMs, gapsMs }) => {
    const cluster = createLocalCluster();
    const seeder = addHost(cluster, 'A', { role: 'seeder' });
    const node = addHost(cluster, 'c');
    await cluster.clock.advance(5000);
    void node.download(3200);
    cluster.clock.after(startMs, () => void node.download(1500));
    await cluster.clock.advance(45_000);
    expect(seeder.overview().hosts).toMatchObject([{ downloads: { done: 2 }, elapsedMs, gapsMs }]);
  },
);

test('a short download that ends during a long one does not replace the main cause', async () => {
  const clock = createVirtualClock();
  const table = createDownloadTable({ clock });
  const downloads = { ...table, causeSince: () => ({ cause: 'the long wait', bottleneck: 'store' as const }) };
  const originBytes = () => ({ sentBytes: 0, storeBytes: 0 });
  const meter = createDownloadMeter({ clock, downloads, originBytes, onStoreBytes() {} });
  table.begin({ image: 'long', via: 'gateway' });
  await clock.advance(20_000);
  meter.sample();
  const short = table.begin({ image: 'short', via: 'gateway' });
  await clock.advance(1000);
  short.end({ result: 'ok' });
  await clock.advance(0);
  meter.sample();
  expect(meter.progress()).toMatchObject({ done: 1, cause: 'the long wait' });
});
