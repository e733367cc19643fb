import type { PeerId } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import * as fc from 'fast-check';
import { describe, expect, test, vi } from 'vitest';
import { propertyRuns } from '../../../../test/setup/property-runs.ts';
import type { Role } from '../../src/members/member.ts';
import { createQuotaClient } from '../../src/quota/quota-client.ts';
import type { QuotaClient } from '../../src/quota/quota-client.ts';
import { MAX_READS, quotaChannel } from '../../src/quota/quota-messages.ts';
import type { OriginLimit, QuotaNotice } from '../../src/quota/quota-messages.ts';
import { serveQuota } from '../../src/quota/quota-service.ts';
import { createWiredHosts } from '../support/wired-hosts.ts';
import type { WiredHost, WiredHosts } from '../support/wired-hosts.ts';

type Host = WiredHost & { readonly quota: QuotaClient };
const MB = 1_000_000;
const none: OriginLimit = { bytesPerSecond: Infinity, reads: Infinity };
const rate = (bytesPerSecond: number): OriginLimit => ({ ...none, bytesPerSecond });
const { signal } = new AbortController();

function addHost(world: WiredHosts, limit: OriginLimit, role: Role = 'node'): Host {
  const host = world.add({ role });
  const quota = createQuotaClient(host.client, { clock: world.clock, logger: silentLogger }, { role, limit });
  serveQuota(host.tracker, { limit: quota.limit });
  return { ...host, quota };
}

/** Starts a trusted seeder and nodes, and waits until they have settled on the seeder's tracker. */
async function startCluster(limit: OriginLimit, count: number, world = createWiredHosts()) {
  const seeder = addHost(world, limit, 'seeder');
  const nodes = Array.from({ length: count }, () => addHost(world, limit));
  for (const host of [seeder, ...nodes]) host.use(seeder);
  await world.clock.advance(3000);
  return { world, clock: world.clock, seeder, nodes, node: nodes[0] as Host };
}

/** Reads indefinitely, calling `pause` between blocks. */
function read({ quota }: Host, blockBytes: number, pause?: () => Promise<void>) {
  const state = { bytes: 0, isOpen: false };
  void (async () => {
    const opened = await quota.openOriginRead();
    for (state.isOpen = true; ; state.bytes += blockBytes) {
      await opened.take(blockBytes);
      await pause?.();
    }
  })();
  return state;
}

const sum = (reads: readonly { bytes: number }[]): number => reads.reduce((all, { bytes }) => all + bytes, 0);
const slotsOf = (hosts: readonly Host[]): number =>
  hosts.reduce((all, { quota }) => all + (quota.status()?.current.reads ?? 0), 0);

test('counts the time spent waiting for quota once for all concurrent reads', async () => {
  for (const [limit, least, most] of [
    [rate(MB), 9000, 10_001],
    [none, 0, 0],
  ] as const) {
    const { clock, node } = await startCluster(limit, 1);
    for (let i = 0; i < 3; i += 1) read(node, MB / 10, () => clock.sleep(10));
    await clock.advance(10_000);
    expect(node.quota.originWaitMs()).toBeGreaterThanOrEqual(least);
    expect(node.quota.originWaitMs()).toBeLessThanOrEqual(most);
  }
});

test('counts no wait time on a busy host without a limit, unless the host is paused', async () => {
  const { clock, node } = await startCluster(none, 1);
  const now = clock.now.bind(clock);
  let busyMs = 0;
  vi.spyOn(clock, 'now').mockImplementation(() => now() + (busyMs += 0.001));
  read(node, MB, () => clock.sleep(10));
  await clock.advance(1000);
  expect(node.quota.originWaitMs()).toBe(0);
  node.quota.setPaused(true);
  await clock.advance(1000);
  expect(node.quota.originWaitMs()).toBeGreaterThan(900);
});

describe('the byte rate limit', () => {
  /** Sends indefinitely, like a single connection to a peer. */
  function sendTo(owner: string, { clock, seeder }: Awaited<ReturnType<typeof startCluster>>, recordBytes = 2 ** 18) {
    const sent = { bytes: 0 };
    void (async () => {
      for (;;) {
        sent.bytes += await seeder.quota.sendQuota.take(recordBytes, { signal, owner: owner as PeerId });
        await clock.sleep(1);
      }
    })();
    return sent;
  }

  test.for([
    { megabytes: 4, recordKiB: 256, reads: 0 },
    { megabytes: 40, recordKiB: 256, reads: 1 },
    { megabytes: 40, recordKiB: 64, reads: 0 },
    { megabytes: 125, recordKiB: 256, reads: 0 },
    { megabytes: 400, recordKiB: 256, reads: 0 },
  ])(
    'does not give a peer a larger share for opening more connections: %j',
    async ({ megabytes, recordKiB, reads }) => {
      const cluster = await startCluster(rate(megabytes * MB), 1);
      const honest = ['a', 'a', 'b', 'c'].map((owner) => sendTo(owner, cluster, 1024 * recordKiB));
      const greedy = Array.from({ length: 12 }, () => sendTo('greedy', cluster));
      const own = Array.from({ length: reads }, () => read(cluster.seeder, 2 ** 16));
      await cluster.clock.advance(5000);
      expect(sum(honest) / (5 * megabytes * MB)).toBeGreaterThan(2 / 3);
      expect(sum([...honest, ...greedy, ...own]) / (5 * megabytes * MB)).toBeGreaterThan(0.93);
    },
  );

  test('restores throughput quickly after a very low limit is raised', async () => {
    const cluster = await startCluster(rate(40 * MB), 1);
    const sent = sendTo('a', cluster);
    for (const bytesPerSecond of [40 * MB, 1000, 40 * MB]) {
      cluster.seeder.quota.setLimit(rate(bytesPerSecond));
      await cluster.clock.advance(1010);
    }
    expect(sent.bytes).toBeGreaterThan(60 * MB);
  });

  test('reaches but never exceeds the limit, and shares it equally, at any rate', async () => {
    const cases = fc.tuple(fc.constantFrom(20_000, MB, 125 * MB, 3000 * MB), fc.integer({ min: 1, max: 6 }));
    const property = fc.property(cases, fc.integer({ min: 1, max: 10 }), async ([limit, count], latencyMs) => {
      const { clock, nodes } = await startCluster(rate(limit), count, createWiredHosts(latencyMs));
      const reads = nodes.map((node) => read(node, limit / 100));
      for (let ms = 500; ms <= 5000; ms += 500) {
        await clock.advance(500);
        expect(sum(reads)).toBeLessThanOrEqual((limit * (ms + 100)) / 1000);
      }
      expect(sum(reads)).toBeGreaterThan(0.93 * 5 * limit);
      for (const { bytes } of reads) expect(bytes).toBeGreaterThan((0.85 * 5 * limit) / count);
    });
    await fc.assert(property, { numRuns: propertyRuns(8) });
  });

  test('gives a fast reader the quota that slow readers do not use', async () => {
    const { clock, nodes, node } = await startCluster(rate(100 * MB), 11);
    const slow = nodes.slice(1).map((host) => read(host, 100_000, () => clock.sleep(100)));
    const fast = read(node, MB);
    await clock.advance(5000);
    expect(sum(slow)).toBeGreaterThan(0.8 * 50 * MB);
    expect(fast.bytes).toBeGreaterThan(0.9 * 450 * MB);
  });

  test('does not let hosts save up quota for a burst', async () => {
    const { clock, nodes } = await startCluster(rate(10 * MB), 8);
    const stopped = nodes.map(() => Promise.withResolvers<void>());
    // Each host in turn reads at full speed for a second, then stops while still holding unused quota that it requested
    // in advance.
    const reads = [];
    for (const [at, node] of nodes.entries()) {
      const untilMs = clock.now() + 1000;
      reads.push(read(node, 100_000, async () => (clock.now() > untilMs ? stopped[at]?.promise : undefined)));
      await clock.advance(1000);
    }
    await clock.advance(2000);
    const before = sum(reads);
    for (const { resolve } of stopped) resolve();
    await clock.advance(100);
    expect(sum(reads) - before).toBeLessThan(4 * MB);
  });

  test("splits the limit evenly between a seeder's uploads and the nodes' Glance reads", async () => {
    const { clock, seeder, nodes } = await startCluster(rate(10 * MB), 5);
    const reads = nodes.map((node) => read(node, 100_000));
    let sentBytes = 0;
    void (async () => {
      for (;;) sentBytes += await seeder.quota.sendQuota.take(256 * 1024, { signal });
    })();
    await clock.advance(10_000);
    expect(sentBytes / (100 * MB)).toBeCloseTo(0.5, 1);
    expect(sum(reads) / (100 * MB)).toBeCloseTo(0.5, 1);
  });

  test('prioritizes an urgent response but leaves a quarter of the limit to non-urgent ones', async () => {
    const { clock, seeder } = await startCluster(rate(MB), 1);
    const sent = { urgent: 0, others: 0 };
    const send = async (kind: keyof typeof sent): Promise<void> => {
      for (;;) {
        const bytes = await seeder.quota.sendQuota.take(MB, { signal, isUrgent: kind === 'urgent' });
        sent[kind] += bytes;
      }
    };
    for (let stream = 0; stream < 20; stream += 1) void send('others');
    void send('urgent');
    await clock.advance(10_000);
    expect(sent.urgent / (10 * MB)).toBeCloseTo(0.75, 1);
    expect(sent.others / (10 * MB)).toBeCloseTo(0.25, 1);
  });
});

test('enforces the rate and concurrency limits under arbitrary tracker changes and partitions', async () => {
  const moves = fc.array(fc.array(fc.nat(2), { minLength: 6, maxLength: 6 }), { minLength: 1, maxLength: 3 });
  const property = fc.property(moves, fc.integer({ min: 1, max: 8 }), async (splits, slots) => {
    const limit = { bytesPerSecond: MB, reads: slots };
    const { clock, seeder, nodes } = await startCluster(limit, 5);
    const hosts = [seeder, ...nodes];
    const reads = hosts.flatMap((host) => [read(host, 20_000), read(host, 20_000)]);
    for (const split of splits) {
      const before = sum(reads);
      for (const [at, host] of hosts.entries()) host.use(hosts[split[at] ?? 0]);
      await clock.advance(3000);
      expect(sum(reads) - before).toBeLessThan(3.6 * MB);
      expect(slotsOf(hosts)).toBeLessThanOrEqual(slots);
    }
  });
  await fc.assert(property, { numRuns: propertyRuns(15) });
});

describe('the concurrent read limit', () => {
  test('runs every read eventually, without exceeding the limit', async () => {
    const { clock, nodes } = await startCluster({ ...none, reads: 2 }, 5);
    let [running, most, done] = [0, 0, 0];
    for (const { quota } of [...nodes, ...nodes])
      void quota.openOriginRead().then(async (opened) => {
        most = Math.max(most, (running += 1));
        await clock.sleep(1000);
        [running, done] = [running - 1, done + 1];
        opened.release();
      });
    await clock.advance(5300);
    expect({ most, done }).toEqual({ most: 2, done: 10 });
  });

  test('preserves the slots of running reads after a takeover, even if waiting hosts report first', async () => {
    const { clock, seeder, nodes, node } = await startCluster({ ...none, reads: 2 }, 4);
    const running = nodes.slice(2).map((host) => read(host, 1, () => clock.sleep(100)));
    await clock.advance(1000);
    const waiting = nodes.slice(0, 2).map((host) => read(host, 1, () => clock.sleep(100)));
    const before = sum(running);
    for (const host of [seeder, ...nodes]) host.use(undefined);
    for (const host of [...nodes, seeder]) {
      host.use(node);
      await clock.advance(200);
    }
    await clock.advance(4000);
    expect(sum(running) - before).toBeGreaterThanOrEqual(88); // they pause for about half a second
    expect(waiting.map(({ isOpen }) => isOpen)).toEqual([false, false]);
  });

  test('lets an isolated host read after ten seconds, at its share of the rate limit', async () => {
    const { clock, node } = await startCluster({ bytesPerSecond: 10 * MB, reads: 2 }, 9);
    node.use(node);
    const alone = read(node, 50_000);
    await clock.advance(9500);
    expect(alone.isOpen).toBe(false);
    await clock.advance(5500);
    expect(alone.bytes / (5 * MB)).toBeCloseTo(1, 1);
  });

  test('drops a queued read whose caller has aborted', async () => {
    const { clock, node } = await startCluster({ ...none, reads: 1 }, 1);
    const stop = new AbortController();
    const opening = node.quota.openOriginRead({ signal: stop.signal });
    stop.abort(new Error('stopped'));
    await expect(opening).rejects.toThrow('stopped');
    const next = read(node, 1, () => clock.sleep(1000));
    await clock.advance(100);
    expect(next.isOpen).toBe(true);
  });
});

describe('a malicious host', () => {
  /** Adds a node that requests unlimited quota and claims to have running reads. */
  function attack(world: WiredHosts, seeder: Host): void {
    const host = world.add();
    const reads = Array.from({ length: MAX_READS }, (_, id) => ({ id, hasSlot: true }));
    const send = host.client.open(quotaChannel, { onNotice: () => {} });
    host.use(seeder);
    send({ totalBytes: Number.MAX_SAFE_INTEGER, reads });
  }

  test.each([2, 3, 16])(
    'limits a malicious host to one share of the bytes, and keeps it from holding all %i slots',
    async (slots) => {
      const { world, clock, seeder, nodes } = await startCluster({ bytesPerSecond: 10 * MB, reads: slots }, 1);
      attack(world, seeder);
      await clock.advance(1000);
      const reads = nodes.map((node) => read(node, 100_000));
      await clock.advance(10_500);
      expect(sum(reads)).toBeGreaterThan(0.9 * 25 * MB);
    },
  );

  test.each([MB, 100 * MB])(
    'leaves a seeder over two thirds of %i bytes per second despite a malicious host',
    async (limit) => {
      const { world, clock, seeder } = await startCluster(rate(limit), 4);
      attack(world, seeder);
      const reading = read(seeder, limit / 100);
      await clock.advance(10_000);
      expect(reading.bytes).toBeGreaterThan(0.7 * 10 * limit);
    },
  );

  test('takes the only slot away from a malicious host after ten minutes', async () => {
    const { world, clock, seeder, node } = await startCluster({ ...none, reads: 1 }, 1);
    attack(world, seeder);
    await clock.advance(1000);
    const waiting = read(node, 1, () => clock.sleep(1000));
    await clock.advance(601_000);
    expect(waiting.isOpen).toBe(true);
  });
});

describe('an untrusted tracker', () => {
  /** Creates four members and a tracker that sends `notice` ten times per second. */
  function underTracker(limit: OriginLimit, notice: QuotaNotice | undefined) {
    const world = createWiredHosts();
    const [node, hostile] = [addHost(world, limit), world.add(), world.add(), world.add()];
    hostile.tracker.serve(quotaChannel, (context) => {
      const repeat = (): void => {
        if (notice) context.send(node.session.peer, notice);
        context.clock.after(100, repeat);
      };
      repeat();
      return { update() {} };
    });
    node.use(hostile);
    return { clock: world.clock, node };
  }
  const slots = Array.from({ length: 20 }, (_, id) => ({ id }));

  test("does not let an untrusted tracker raise a host's limit", async () => {
    const { clock, node } = underTracker({ bytesPerSecond: MB, reads: 2 }, { bytes: 2 ** 32, slots });
    const reads = [0, 1, 2, 3].map(() => read(node, 10_000));
    await clock.advance(5000);
    expect(sum(reads)).toBeGreaterThan(4 * MB);
    expect(sum(reads)).toBeLessThanOrEqual(5.2 * MB);
    expect(slotsOf([node])).toBeLessThanOrEqual(2);
  });

  test.each([
    ['never responds', undefined],
    ['grants no slots', { bytes: MB, slots: [] }],
    ['grants no bytes', { bytes: 0, slots }],
    ['grants a trickle', { bytes: 1000, slots }],
  ])("falls back to the host's own share after ten seconds if the tracker %s", async (_, notice) => {
    const { clock, node } = underTracker({ bytesPerSecond: 4 * MB, reads: 4 }, notice);
    const reading = read(node, 10_000);
    await clock.advance(11_000);
    const before = reading.bytes;
    await clock.advance(5000);
    expect((reading.bytes - before) / (5 * MB)).toBeCloseTo(1, 1);
  });

  test('does not abandon a busy but honest tracker', async () => {
    const { clock, seeder, nodes, node } = await startCluster({ bytesPerSecond: MB, reads: 3 }, 8);
    for (const host of [seeder, ...nodes]) host.use(node);
    const reads = nodes.map((host) => read(host, 100_000));
    await clock.advance(60_000);
    expect(reads.filter(({ isOpen }) => isOpen)).toHaveLength(3);
    expect(nodes.map(({ quota }) => quota.status()?.grantor)).not.toContain(undefined);
  });
});

describe('quota settings', () => {
  test('sends no messages and never waits if there is no limit, even without a tracker', async () => {
    const { world, seeder, node } = await startCluster(none, 1);
    await (await node.quota.openOriginRead()).take(5);
    node.use(undefined);
    await (await node.quota.openOriginRead()).take(7);
    expect(world.messages).toEqual([]);
    expect([node.quota.originBytes(), node.quota.status()]).toEqual([12, undefined]);
    expect(seeder.quota.sendQuota.isLimited()).toBe(false);
  });

  test('applies a signed limit to running reads until it is lifted, even after losing the tracker', async () => {
    const { clock, seeder, node } = await startCluster(none, 1);
    const reading = read(node, 100_000, () => clock.sleep(10));
    const changes: boolean[] = [];
    seeder.quota.sendQuota.onChange(() => changes.push(seeder.quota.sendQuota.isLimited()));
    const measure = async (): Promise<number> => {
      await clock.advance(1000);
      const before = reading.bytes;
      await clock.advance(4000);
      return (reading.bytes - before) / 4 / MB;
    };
    const sign = (limit: OriginLimit): void => {
      seeder.quota.setLimit(limit);
      node.quota.setSignedLimit(limit);
    };
    sign(rate(MB));
    expect(await measure()).toBeCloseTo(1, 1);
    node.use(node);
    expect(await measure()).toBeCloseTo(0.5, 1);
    node.use(seeder);
    sign(none);
    expect(await measure()).toBeCloseTo(10, 0);
    expect(changes).toEqual([true, false]);
  });

  test.each([none, rate(MB)])('blocks reading but not sending while paused, with the limit %j', async (limit) => {
    const { clock, seeder } = await startCluster(limit, 1);
    const running = read(seeder, 1000, () => clock.sleep(10));
    await clock.advance(1000);
    seeder.quota.setPaused(true);
    await clock.advance(20);
    const [before, added] = [running.bytes, read(seeder, 1000, () => clock.sleep(10))];
    let sentBytes = 0;
    void seeder.quota.sendQuota.take(1000, { signal }).then((bytes) => (sentBytes = bytes));
    await clock.advance(20_000);
    expect([running.bytes, added.isOpen]).toEqual([before, false]);
    expect(sentBytes).toBeGreaterThan(0);
    seeder.quota.setPaused(false);
    await clock.advance(200);
    expect([running.bytes > before, added.isOpen]).toEqual([true, true]);
  });

  test.each([none, rate(MB)])('lets a paused seeder send within the limit %j', async (limit) => {
    const { clock, seeder } = await startCluster(limit, 1);
    seeder.quota.setPaused(true);
    let sentBytes = 0;
    void (async () => {
      while (sentBytes < 20 * MB) sentBytes += await seeder.quota.sendQuota.take(MB / 10, { signal });
    })();
    await clock.advance(10_000);
    expect(sentBytes).toBeGreaterThan(5 * MB);
    expect(sentBytes).toBeLessThan(11 * limit.bytesPerSecond);
  });

  test('rejects pending and later calls after the client is closed', async () => {
    const { quota } = addHost(createWiredHosts(), { ...none, reads: 1 });
    const opening = quota.openOriginRead();
    quota.close();
    await expect(opening).rejects.toMatchObject({ code: 'SWARM_CLOSED' });
    await expect(quota.openOriginRead()).rejects.toMatchObject({ code: 'SWARM_CLOSED' });
  });
});
