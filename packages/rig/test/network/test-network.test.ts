import { runToEnd } from '@quarry/rig';
import { createLifecycle, systemClock } from '@quarry/runtime';
import { afterEach, expect, it } from 'vitest';
import { createTestNetwork } from '../../src/network/test-network.ts';
import type { Place, TestNetwork } from '../../src/network/test-network.ts';
import { describeWithNetwork } from '../../../../test/setup/describe-with-network.ts';
import { canReach, sendContinuously, transfer } from './probes.ts';
import { MBIT, stormOf } from '../../src/network/small-network.ts';
import type { SmallStorm } from '../../src/network/small-network.ts';

describeWithNetwork('the test network of namespaces', () => {
  const lifecycles: ReturnType<typeof createLifecycle>[] = [];
  afterEach(async () => {
    for (const lifecycle of lifecycles.splice(0)) await lifecycle.close();
  });
  const make = async (storm: SmallStorm): Promise<TestNetwork> => {
    const lifecycle = createLifecycle();
    lifecycles.push(lifecycle);
    const options = { storm: stormOf(storm), signal: lifecycle.signal };
    return await createTestNetwork({ clock: systemClock, lifecycle }, options);
  };

  it("limits the rate of host links, of a rack's shared uplink, and of a throttled host", async ({ signal }) => {
    const network = await make({ zones: [2, 1], mbit: 20, originMbit: 80, uplinkMbit: 24 });
    await network.shape({ signal });
    await network.setLinkFactor(2, 0.25, { signal });
    const stop = await sendContinuously(network.origin, network.hosts);
    const sample = async (): Promise<Sample> => {
      const fromMs = systemClock.now();
      const bytes = await Promise.all(network.hosts.map(receivedBy));
      return { fromMs, bytes, toMs: systemClock.now() };
    };
    const first = await sample();
    const rise = (sample: Sample, hosts: readonly number[]): number =>
      hosts.reduce((sum, host) => sum + (sample.bytes[host] ?? 0) - (first.bytes[host] ?? 0), 0);
    let last = first;
    while (rise(last, [0, 1]) < 5e6) last = await sample();
    await stop();
    // Even on a busy machine, all counted bytes arrived between the start of the first sample and the end of the last.
    const mostSeconds = (last.toMs - first.fromMs) / 1000;
    for (const [hosts, mbit] of [
      [[0, 1], 24],
      [[2], 5],
    ] as const) {
      expect(rise(last, hosts) / MBIT).toBeLessThan(mbit * 1.03 * mostSeconds + 1);
      expect(rise(last, hosts)).toBeGreaterThan(0);
    }
  });

  it('counts the bytes that the origin sends, excluding packet headers', async ({ signal }) => {
    const network = await make({ zones: [2], mbit: 400, originMbit: 400 });
    const [a, b] = network.hosts as readonly [Place, Place];
    const bytes = 3_000_000;
    expect(await transfer(a, b, bytes)).toBe(bytes);
    const before = await network.originOutBytes({ signal });
    expect(await transfer(network.origin, a, bytes)).toBe(bytes);
    const sent = (await network.originOutBytes({ signal })) - before;
    expect(before).toBeLessThan(bytes * 0.05);
    expect(sent).toBeGreaterThan(bytes * 0.99);
    expect(sent).toBeLessThan(bytes * 1.06); // allows for retransmissions
  });

  it('partitions a group of hosts from the rest, keeps each side connected, and heals the partition', async ({
    signal,
  }) => {
    const network = await make({ zones: [2, 2], mbit: 20, originMbit: 60 });
    const [a, b, c, d] = network.hosts as readonly [Place, Place, Place, Place];
    const reached = async (): Promise<unknown> => {
      const ways = {
        inside: [a, d],
        outside: [b, c],
        across: [a, b],
        back: [c, d],
        store: [a, network.origin],
      } as const;
      const found = Object.entries(ways).map(async ([way, [from, to]]) => [way, await canReach(from, to)]);
      return Object.fromEntries(await Promise.all(found));
    };
    const all = { inside: true, outside: true, across: true, back: true, store: true };
    expect(await reached()).toEqual(all);
    await network.setPartitioned([3, 0], true, { signal });
    expect(await reached()).toEqual({ ...all, across: false, back: false, store: false });
    await network.setPartitioned([0, 3], false, { signal });
    expect(await reached()).toEqual(all);
    await network.setPartitioned([0], true, { signal });
    await network.setPartitioned([3], true, { signal });
    expect(await reached()).toEqual({ outside: true, inside: false, across: false, back: false, store: false });
    await network.unshape({ signal });
    expect(await reached()).toEqual(all);
  });

  it('rejects an unknown host and an invalid link factor', async ({ signal }) => {
    const network = await make({ zones: [1], mbit: 20, originMbit: 60 });
    await network.shape({ signal });
    for (const attempt of [
      network.setLinkFactor(1, 0.5, { signal }),
      network.setLinkFactor(0, 0, { signal }),
      network.setLinkFactor(0, 1.5, { signal }),
      network.setPartitioned([0, 7], true, { signal }),
    ])
      await expect(attempt).rejects.toMatchObject({ code: 'STORM_BAD_ARGUMENT' });
  });
});

interface Sample {
  readonly fromMs: number;
  readonly toMs: number;
  /** Bytes received by each host. */
  readonly bytes: readonly number[];
}

async function receivedBy({ prefix }: Place): Promise<number> {
  const { stdout } = await runToEnd([...prefix, 'ip', '-s', '-j', 'link', 'show', 'eth0']);
  const [link] = JSON.parse(stdout) as [{ readonly stats64: { readonly rx: { readonly bytes: number } } }];
  return link.stats64.rx.bytes;
}
