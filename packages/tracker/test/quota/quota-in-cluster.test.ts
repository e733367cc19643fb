// Tests the quota with the real tracker, including its election and timeouts.
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createQuotaClient, serveQuota } from '../../src/index.ts';
import type { OriginLimit } from '../../src/index.ts';
import { createLocalCluster } from '../support/local-cluster.ts';

const MB = 1_000_000;

async function startCluster(limit: OriginLimit, names = ['S1', 'S2', 'Na', 'Nb', 'Nc', 'Nd']) {
  const cluster = createLocalCluster();
  const { clock } = cluster;
  const hosts = names.map((name) => {
    const role = name.startsWith('S') ? 'seeder' : 'node';
    const host = cluster.add(name, { role });
    const quota = createQuotaClient(host.client, { clock, logger: silentLogger }, { role, limit });
    serveQuota(host.tracker, { limit: quota.limit });
    return { host, quota };
  });
  for (const { host } of hosts) host.start();
  await clock.advance(8000);
  const nodes = hosts.filter(({ host }) => host.peer.startsWith('N'));
  const startReading = (blockBytes: number): void => {
    for (const { quota } of nodes)
      void quota.openOriginRead().then(async (read) => {
        for (;;) await read.take(blockBytes);
      });
  };
  /** Returns the total bytes that the nodes read in each of the next `seconds` seconds. */
  const measure = async (seconds: number): Promise<number[]> => {
    const total = (): number => nodes.reduce((sum, { quota }) => sum + quota.originBytes(), 0);
    const bytes = [];
    for (let second = 0; second < seconds; second += 1) {
      const before = total();
      await clock.advance(1000);
      bytes.push(total() - before);
    }
    return bytes;
  };
  return { ...cluster, hosts, nodes, startReading, measure };
}

test.each(['Na', 'Na Nb Nc'])('reaches a 10 Gbit/s limit with few messages (nodes: %s)', async (names) => {
  const cluster = await startCluster({ bytesPerSecond: 1250 * MB, reads: 8 }, ['S1', ...names.split(' ')]);
  let messages = 0;
  cluster.networks.onSend = (from) => void (messages += Number(from === 'Na'));
  cluster.startReading(MB);
  const [, second = 0] = await cluster.measure(2);
  expect(second / (1250 * MB)).toBeCloseTo(1, 1);
  expect(messages).toBeLessThan(2 * 60);
});

test('enforces the rate limit in every second and keeps reading while both seeders die', async () => {
  const { hosts, startReading, measure } = await startCluster({ bytesPerSecond: 6 * MB, reads: 8 });
  startReading(50_000);
  for (const [dead, { host }] of hosts.slice(0, 2).entries()) {
    await measure(1);
    host.kill();
    const bytes = await measure(8);
    expect(Math.max(...bytes)).toBeLessThan(1.1 * 6 * MB);
    expect(bytes.at(-1)).toBeGreaterThan(0.9 * (5 - dead) * MB);
  }
});

test('enforces the rate limit in every second during a silent network partition and its recovery', async () => {
  const { networks, startReading, measure } = await startCluster({ bytesPerSecond: 6 * MB, reads: 8 });
  startReading(50_000);
  await measure(1);
  const half = ['S2', 'Nc', 'Nd'];
  networks.isPartitioned = (a, b) => half.includes(a) !== half.includes(b);
  const split = await measure(25);
  networks.isPartitioned = () => false;
  const bytes = [...split, ...(await measure(20))];
  expect(bytes.filter((each) => each > 1.1 * 6 * MB)).toEqual([]);
  expect(Math.min(split.at(-1) ?? 0, bytes.at(-1) ?? 0)).toBeGreaterThan(0.9 * 6 * MB);
});

test.each([
  [0.001, true],
  [0.2, true],
  [1, true],
  [4, false],
  [100, false],
])('yields the only slot to another caller only if the consumer is slow (%d MB/s: %s)', async (megabytes, isLeft) => {
  const { clock, nodes } = await startCluster({ bytesPerSecond: Infinity, reads: 1 }, ['S1', 'Na']);
  const open = (caller: string) => (nodes[0] as (typeof nodes)[number]).quota.openOriginRead({ caller });
  void open('user').then(async (read) => {
    for (;;) {
      await read.take(MB);
      const endWait = read.awaitConsumer?.(MB);
      await clock.sleep(1000 / megabytes);
      endWait?.();
    }
  });
  await clock.advance(500);
  let hasTurn = false;
  void open('nova').then(() => (hasTurn = true));
  await clock.advance(10_000);
  expect(hasTurn).toBe(isLeft);
});

test("delays a caller by only one of another caller's many stalled reads", async () => {
  const { clock, nodes } = await startCluster({ bytesPerSecond: Infinity, reads: 1 }, ['S1', 'Na']);
  const open = (caller: string) => (nodes[0] as (typeof nodes)[number]).quota.openOriginRead({ caller });
  for (let n = 0; n < 100; n += 1) void open('greedy').then((read) => read.awaitConsumer?.(1));
  await clock.advance(500);
  let hasTurn = false;
  void open('nova').then(() => (hasTurn = true));
  await clock.advance(8000);
  expect(hasTurn).toBe(true);
});

test('does not exceed the concurrent read limit when Nova stops consuming its downloads', async () => {
  const { clock, nodes } = await startCluster({ bytesPerSecond: Infinity, reads: 2 }, ['S1', 'Na', 'Nb', 'Nc']);
  let opened = 0;
  for (const { quota } of [...nodes, ...nodes, ...nodes])
    void quota.openOriginRead({ caller: 'nova' }).then((read) => {
      opened += 1;
      read.awaitConsumer?.(MB);
    });
  await clock.advance(60_000);
  expect(opened).toBe(2);
});

test('keeps a download trickling after it loses its slot, and resumes it ahead of most new reads', async () => {
  const { clock, nodes } = await startCluster({ bytesPerSecond: Infinity, reads: 1 }, ['S1', 'Na']);
  const open = (caller: string) => (nodes[0] as (typeof nodes)[number]).quota.openOriginRead({ caller });
  const opening = open('nova');
  await clock.advance(500);
  const paused = await opening;
  const endWait = paused.awaitConsumer?.(MB);
  const other = open('user');
  await clock.advance(5000);
  for (let n = 0; n < 63; n += 1) void open('nova').then((read) => clock.after(1000, () => read.release()));
  endWait?.();
  let blocks = 0;
  void (async () => {
    for (; blocks < 1000; blocks += 1) await paused.take(MB);
    paused.release();
  })();
  await clock.advance(35_000);
  expect(blocks).toBe(3);
  (await other).release();
  await clock.advance(3000);
  expect(blocks).toBe(1000);
});
