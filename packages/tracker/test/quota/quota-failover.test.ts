// The cluster-wide limits while real trackers die, restart and lose hosts.
import { createSeededRandom, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createQuotaClient, serveQuota } from '../../src/index.ts';
import type { OriginLimit } from '../../src/index.ts';
import { createLocalCluster } from '../support/local-cluster.ts';

const MB = 1_000_000;
const FOUR_READS: OriginLimit = { bytesPerSecond: Infinity, reads: 4 };
const NAMES = ['S1', 'S2', 'Na', 'Nb', 'Nc', 'Nd', 'Ne', 'Nf'];
const STEP_MS = 50;

async function startCluster(limit: OriginLimit, names = NAMES) {
  const cluster = createLocalCluster();
  const { clock, networks } = cluster;
  const start = (name: string) => {
    const role = name.startsWith('S') ? 'seeder' : 'node';
    const host = cluster.add(name, { role });
    const quota = createQuotaClient(host.client, { clock, logger: silentLogger }, { role, limit });
    serveQuota(host.tracker, { limit: quota.limit });
    host.start();
    return { host, quota };
  };
  const hosts = new Map(names.map((name) => [name, start(name)]));
  await clock.advance(8000);
  /** The requests that the store sees, each with the time of its latest block. */
  const open = new Set<{ takenAtMs: number }>();
  const seen = { mostOpen: 0, mostRunning: 0, finished: 0 };
  const read = async (name: string, blocks: number): Promise<void> => {
    const opened = await hosts.get(name)?.quota.openOriginRead();
    const request = { takenAtMs: -Infinity };
    seen.mostOpen = Math.max(seen.mostOpen, open.add(request).size);
    try {
      for (let block = 0; block < blocks; block += 1) {
        await opened?.take(MB / 10);
        request.takenAtMs = clock.now();
        const running = [...open].filter(({ takenAtMs }) => takenAtMs > clock.now() - STEP_MS / 2).length;
        seen.mostRunning = Math.max(seen.mostRunning, running);
        await clock.sleep(STEP_MS - (clock.now() % STEP_MS));
      }
      seen.finished += 1;
    } finally {
      open.delete(request);
      opened?.release();
    }
  };
  return {
    clock,
    seen,
    /** Starts one read on each of the hosts. A read fails if its host is killed. */
    read: (on: string, ms: number): void => {
      for (const name of on.split(' ')) read(name, ms / STEP_MS).catch(() => {});
    },
    kill: (name: string): void => {
      hosts.get(name)?.host.kill();
      hosts.get(name)?.quota.close();
    },
    restart: (name: string): void => void hosts.set(name, start(name)),
    isolate: (side: readonly string[]): void => {
      networks.isPartitioned = (a, b) => side.includes(a) !== side.includes(b);
    },
  };
}

type Cluster = Awaited<ReturnType<typeof startCluster>>;

const changes: Record<string, (cluster: Cluster) => Promise<void>> = {
  async 'the tracker dies'({ kill }) {
    kill('S1');
  },
  async 'both seeders die'({ kill }) {
    kill('S1');
    kill('S2');
  },
  async 'the tracker restarts immediately'({ kill, restart, clock }) {
    kill('S1');
    await clock.advance(100);
    restart('S1');
  },
  async 'the tracker returns after another took over'({ kill, restart, clock }) {
    kill('S1');
    await clock.advance(6000);
    restart('S1');
  },
  async 'the tracker is unreachable for a while'({ isolate, clock }) {
    isolate(['S1']);
    await clock.advance(8000);
    isolate([]);
  },
};

test.each(Object.keys(changes))('opens at most four reads at the store when %s', async (change) => {
  for (const running of ['Na Nb Nc Nd', 'Nf Ne Nd Nc']) {
    const cluster = await startCluster(FOUR_READS);
    cluster.read(running, 40_000);
    await cluster.clock.advance(500);
    cluster.read('Na Nb Nc Nd Ne Nf', 2000);
    await cluster.clock.advance(500);
    await changes[change]?.(cluster);
    await cluster.clock.advance(100_000);
    expect(cluster.seen).toEqual({ mostOpen: 4, mostRunning: 4, finished: 10 });
  }
});

test('runs at most four reads when the tracker is lost along with the hosts that are reading', async () => {
  const { read, isolate, kill, clock, seen } = await startCluster(FOUR_READS);
  read('Ne Ne Nf Nf', 30_000);
  await clock.advance(500);
  read('Na Nb Nc Nd', 30_000);
  isolate(['Ne', 'Nf']);
  kill('S1');
  await clock.advance(20_000);
  expect(seen.mostOpen).toBeGreaterThan(4);
  expect(seen.mostRunning).toBe(4);
});

test('keeps a long queue within the limit while a node is the tracker', async () => {
  const { read, kill, clock, seen } = await startCluster({ ...FOUR_READS, reads: 2 }, ['S1', 'Na', 'Nb', 'Nc', 'Nd']);
  kill('S1');
  read('Na Nb Nc Nd', 320_000);
  await clock.advance(315_000);
  expect(seen.mostOpen).toBe(2);
});

// With a slot for every host, no partition needs the exception for a share of less than one read.
test.each([1, 2, 3, 4, 5, 6])('keeps the limit during random crashes and partitions (seed %i)', async (seed) => {
  const random = createSeededRandom(seed);
  const { read, kill, restart, isolate, clock, seen } = await startCluster({ ...FOUR_READS, reads: NAMES.length });
  const pick = (): string => NAMES[Math.floor(random.next() * NAMES.length)] as string;
  for (let round = 0; round < 8; round += 1) {
    for (let count = 0; count < 8; count += 1) read(pick(), 20_000 * random.next());
    const victim = random.next() < 0.5 ? 'S1' : pick();
    const isKilled = random.next() < 0.5;
    if (isKilled) kill(victim);
    isolate(random.next() < 0.5 ? [] : NAMES.filter(() => random.next() < 0.4));
    await clock.advance(12_000 * random.next());
    if (isKilled) restart(victim);
    await clock.advance(3000 * random.next());
  }
  expect(seen.mostRunning).toBe(NAMES.length);
});
