import type { PeerId } from '@quarry/content';
import type { CallHandler } from '@quarry/network';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import type { ProbeResult } from '@quarry/transfer';
import { describe, expect, onTestFinished, test } from 'vitest';
import { createDataProbes } from '../../src/cluster/data-probes.ts';
import type { QuarrySwarm } from '../../src/cluster/quarry-swarm.ts';
import { unlessPartitioned } from '../../src/cluster/unless-partitioned.ts';

/** Returns the probe result when `reader` requests a test block from `source`. */
type Links = (reader: string, source: string) => ProbeResult;

/** Starts data probes on `count` simulated hosts. `h0` is the seeder. */
function startCluster(count: number, links: Links, zoneOf = (_host: string) => '') {
  const clock = createVirtualClock();
  const state = { links, probes: 0, seederProbes: 0, plainBytes: () => 0, streams: 0, isBusy: false };
  const members = Array.from({ length: count }, (_, at): Member => {
    const unknown = {
      zone: zoneOf(`h${at}`),
      version: '',
      addresses: [],
      dataAddresses: [],
      seenAt: '',
    };
    return { ...unknown, peer: `h${at}` as PeerId, host: `h${at}`, role: at === 0 ? 'seeder' : 'node' };
  });
  const handlers = new Map<PeerId, CallHandler>();
  const hosts = members.map(({ peer: self, zone }, at) => {
    const others = members.toSpliced(at, 1);
    const probes = createDataProbes({
      network: {
        dial: async () => {},
        handle: (_name, _limits, handler) => (handlers.set(self, handler), () => {}),
        call: async (peer, _name, bytes) =>
          await (handlers.get(peer) as CallHandler)({ peer: self, bytes, signal: new AbortController().signal }),
      },
      transfer: {
        async probe({ peer }) {
          state.probes += 1;
          state.seederProbes += Number(peer === 'h0');
          return state.links(self, peer);
        },
        stats: () => ({ receivedPlainBytes: state.plainBytes(), receivedStreams: state.streams, fallbacks: 0 }),
      },
      self: { peer: self, host: self, zone },
      hosts: () => others,
      isBusy: () => state.isBusy,
      onFinding() {},
      clock,
      random: createSeededRandom(at + 1),
      logger: silentLogger,
    });
    probes.start();
    onTestFinished(() => probes.close());
    return [self, probes] as const;
  });
  const problemsAfter = async (ms: number) => {
    await clock.advance(ms);
    return Object.fromEntries(
      hosts.flatMap(([peer, probes]) => (probes.finding() ? [[peer, probes.finding()?.problem]] : [])),
    );
  };
  return { state, problemsAfter };
}

const faults: Readonly<Record<string, Links>> = {
  'receives-nothing': (reader) => (reader === 'h1' ? 'stalled' : 'ok'),
  'sends-nothing': (_, source) => (source === 'h1' ? 'stalled' : 'ok'),
  'reaches-no-port': (reader) => (reader === 'h1' ? 'fallback' : 'ok'),
  'port-closed': (_, source) => (source === 'h1' ? 'fallback' : 'ok'),
};

describe('data probes', () => {
  test.each(Object.entries(faults))(
    'reports %s only for the affected host, until the problem is fixed',
    async (problem, links) => {
      for (const count of [3, 4, 9]) {
        const { state, problemsAfter } = startCluster(count, links);
        for (let step = 0; step < 20; step += 1) expect(await problemsAfter(7000)).toEqual({ h1: problem });
        state.links = () => 'ok';
        expect(await problemsAfter(31_000)).toEqual({});
      }
    },
  );

  test('pauses probing while hosts are starved of CPU, so that probe timeouts do not add load to the seeder', async () => {
    const { state, problemsAfter } = startCluster(9, () => 'stalled');
    state.isBusy = true;
    expect(await problemsAfter(300_000)).toEqual({});
    expect(state.probes).toBe(0);
    [state.isBusy, state.links] = [false, faults['port-closed'] as Links];
    expect(await problemsAfter(2000)).toEqual({ h1: 'port-closed' });
  });

  test('detects that a problem is fixed even while the host is starved of CPU', async () => {
    const { state, problemsAfter } = startCluster(9, faults['receives-nothing'] as Links);
    expect(await problemsAfter(7000)).toEqual({ h1: 'receives-nothing' });
    [state.isBusy, state.links] = [true, () => 'ok'];
    expect(await problemsAfter(31_000)).toEqual({});
  });

  test('reports no problem for a healthy node among many broken ones', async () => {
    const isGood = (host: string): boolean => host === 'h0' || host === 'h1';
    const { problemsAfter } = startCluster(12, (a, b) => (isGood(a) && isGood(b) ? 'ok' : 'stalled'));
    expect(await problemsAfter(2000)).not.toHaveProperty('h1');
  });

  test.each(['unreachable', 'unknown'] as const)(
    'blames no honest host for stalls caused by two malicious hosts while all other probes are %s',
    async (others) => {
      const isHostile = (host: string): boolean => host === 'h1' || host === 'h2';
      const { problemsAfter } = startCluster(8, (a, b) => (isHostile(a) || isHostile(b) ? 'stalled' : others));
      for (let step = 0; step < 20; step += 1) {
        const { h1, h2, ...honest } = await problemsAfter(7000);
        expect([h1, h2]).toEqual(['receives-nothing', 'receives-nothing']);
        expect(Object.values(honest).filter((problem) => problem !== 'reaches-no-node')).toEqual([]);
      }
    },
  );

  test('probes the seeder even if malicious hosts claim that the data port is closed', async () => {
    const { problemsAfter } = startCluster(6, (reader, source) =>
      reader === 'h0' || source === 'h0' ? 'ok' : reader === 'h1' ? 'stalled' : 'fallback',
    );
    expect((await problemsAfter(2000)).h1).not.toBe('receives-nothing');
  });

  test('does not report receives-nothing for nodes that can reach only a seeder with a saturated link', async () => {
    const { problemsAfter } = startCluster(8, (_, source) => (source === 'h0' ? 'stalled' : 'unreachable'));
    expect(Object.values(await problemsAfter(2000))).not.toContain('receives-nothing');
  });

  test.each(['stalled', 'unreachable'] as const)(
    'reports no problem if only probes to other zones are %s',
    async (far) => {
      const zoneOf = (host: string): string => `z${Number(host.slice(1)) % 10}`;
      const { problemsAfter } = startCluster(40, (a, b) => (zoneOf(a) === zoneOf(b) ? 'ok' : far), zoneOf);
      expect(await problemsAfter(2000)).toEqual({});
    },
  );

  test('reports a node that can reach only the seeder', async () => {
    const { problemsAfter } = startCluster(6, (reader, source) =>
      reader === 'h1' && source !== 'h0' ? 'unreachable' : 'ok',
    );
    expect(await problemsAfter(2000)).toEqual({ h1: 'reaches-no-node' });
  });

  test('reports no problem if there are no other hosts, if they are unreachable, or while chunks are arriving', async () => {
    expect(await startCluster(1, () => 'stalled').problemsAfter(5000)).toEqual({});
    expect(await startCluster(2, () => 'unreachable').problemsAfter(5000)).toEqual({});
    const { state, problemsAfter } = startCluster(3, faults['receives-nothing'] as Links);
    state.plainBytes = () => state.probes;
    expect(await problemsAfter(5000)).toEqual({});
  });

  test('starts a probe round early if active streams receive no data', async () => {
    const { state, problemsAfter } = startCluster(3, () => 'ok');
    await problemsAfter(6000);
    Object.assign(state, { links: faults['receives-nothing'], streams: 1 });
    expect(await problemsAfter(2000)).toEqual({ h1: 'receives-nothing' });
  });

  test.each([
    ['ok', 2],
    ['fallback', 8],
  ] as const)(
    'a probe round with result %s costs at most %i blocks per host in a large cluster, and few on the seeder',
    async (result, blocks) => {
      const { state, problemsAfter } = startCluster(200, () => result);
      await problemsAfter(1500);
      expect(state.probes).toBeLessThanOrEqual(blocks * 200);
      expect(state.seederProbes).toBeLessThanOrEqual(4);
    },
  );
});

test('a download fails immediately instead of waiting for peers while this host cannot receive data from them', async () => {
  let problem = 'receives-nothing';
  const inner = { dataFinding: () => ({ problem, hosts: ['h0'] }), fetch: async () => 'fetched' };
  const { swarm } = unlessPartitioned(inner as unknown as QuarrySwarm);
  await expect(swarm.fetch([])).rejects.toMatchObject({ code: 'SWARM_PARTITIONED' });
  problem = 'sends-nothing';
  expect(await swarm.fetch([])).toBe('fetched');
});
