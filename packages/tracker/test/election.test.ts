import type { PeerId } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { segmentChannel } from '../src/decisions.ts';
import type { Member, Role } from '../src/index.ts';
import { DESCRIBE_CALL, descriptionMessage, memberChannel } from '../src/stream-messages.ts';
import { createLocalCluster } from './support/local-cluster.ts';
import type { HostOptions, LocalHost } from './support/local-cluster.ts';

function createCluster() {
  const cluster = createLocalCluster();
  const shares = new Map<string, () => number>();
  const start = (name: string, options?: HostOptions): LocalHost => {
    const host = cluster.add(name, options);
    host.tracker.serve(segmentChannel, (context) => (shares.set(name, () => context.share()), { update() {} }));
    host.start();
    return host;
  };
  return { ...cluster, start, shareOf: (name: string) => shares.get(name)?.() ?? 0 };
}
const trackersOf = (hosts: readonly LocalHost[]) => [...new Set(hosts.map(({ client }) => client.current()?.peer))];
const ids = (...names: string[]) => names as PeerId[];

describe('tracker election', () => {
  test('elects the first seeder on all hosts, and tells each host about all other members', async () => {
    const { clock, start } = createCluster();
    const hosts = [start('s2', { role: 'seeder' }), start('s1', { role: 'seeder' }), start('a'), start('b')];
    await clock.advance(5000);
    expect(trackersOf(hosts)).toEqual(['s1']);
    for (const { client } of hosts) expect(client.members().size).toBe(3);
  });

  test.each(['killed', 'silent'])('fails over to the next host within 5 s when the seeder is %s', async (how) => {
    const { clock, networks, start } = createCluster();
    const hosts = [
      start('s1', { role: 'seeder' }),
      start('s2', { role: 'seeder' }),
      start('b'),
      start('a'),
      start('c'),
    ];
    await clock.advance(5000);
    const silent = new Set<string>();
    networks.isPartitioned = (x, y) => silent.has(x) || silent.has(y);
    for (const next of ['s2', 'a']) {
      const lost = hosts.shift() as LocalHost;
      if (how === 'killed') lost.kill();
      else silent.add(lost.peer);
      await clock.advance(5000);
      expect(trackersOf(hosts)).toEqual([next]);
    }
  });

  test.each([500, 1000, 1800, 2600])('keeps nodes connected to a seeder whose timers fire %i ms late', async (ms) => {
    const { clock, start } = createCluster();
    let lateMs = 0;
    start('s', { role: 'seeder', lateMs: () => lateMs });
    const nodes = [start('a'), start('b')];
    await clock.advance(5000);
    let losses = 0;
    for (const { client } of nodes) client.open(segmentChannel, { onNotice() {}, onDisconnect: () => (losses += 1) });
    lateMs = ms;
    await clock.advance(60_000);
    expect(losses).toBe(0);
  });

  test('moves nodes back to a seeder after it restarts', async () => {
    const { clock, start } = createCluster();
    const seeder = start('s', { role: 'seeder' });
    const nodes = [start('a'), start('b')];
    await clock.advance(5000);
    seeder.kill();
    await clock.advance(60_000);
    start('s', { role: 'seeder' });
    await clock.advance(2000);
    expect(trackersOf(nodes)).toEqual(['s']);
  });

  test.each(['close', 'kill'] as const)(
    'lets a node that restarts after a %s find the other nodes without a seeder',
    async (end) => {
      const { clock, start } = createCluster();
      const [seeder, first] = [start('s', { role: 'seeder' }), start('a')];
      const others = [start('b'), start('c')];
      await clock.advance(5000);
      first[end]();
      await clock.advance(1000);
      seeder.kill();
      await clock.advance(10_000);
      const again = start('a');
      await clock.advance(40_000);
      expect(trackersOf([again, ...others])).toEqual(['a']);
    },
  );

  test('leads a node that knows only the second seeder to the first seeder', async () => {
    const { clock, start } = createCluster();
    const hosts = [
      start('s1', { role: 'seeder' }),
      start('s2', { role: 'seeder' }),
      start('a', { bootstrap: ids('s2') }),
    ];
    await clock.advance(5000);
    expect(trackersOf(hosts)).toEqual(['s1']);
  });

  test('merges two seeders that do not know each other through a shared node', async () => {
    const { clock, start } = createCluster();
    const alone = { role: 'seeder', bootstrap: [] } as const;
    const hosts = [start('s1', alone), start('s2', alone), start('a', { bootstrap: ids('s1', 's2') })];
    await clock.advance(5000);
    expect(trackersOf(hosts)).toEqual(['s1']);
  });

  test('ignores a host that falsely claims to be a seeder', async () => {
    const { clock, start } = createCluster();
    const seeder = start('s', { role: 'seeder' });
    start('1', { claimedRole: 'seeder', bootstrap: ids('s', 'a') });
    await clock.advance(3000);
    const node = start('a', { bootstrap: ids('s') });
    await clock.advance(3000);
    expect(trackersOf([seeder, node])).toEqual(['s']);
    expect([seeder, node].map(({ client }) => client.isSeeder('1' as PeerId))).toEqual([false, false]);
  });

  test('does not elect a host that joins while no seeder is reachable', async () => {
    const { clock, start } = createCluster();
    const seeder = start('s', { role: 'seeder' });
    const nodes = [start('a', { bootstrap: ids('s') }), start('b', { bootstrap: ids('s') })];
    await clock.advance(5000);
    seeder.kill();
    start('1', { claimedRole: 'seeder', bootstrap: ids('a', 'b') });
    await clock.advance(20_000);
    expect(trackersOf(nodes)).toEqual(['a']);
  });

  test("converges on one tracker without a seeder, regardless of each node's bootstrap peer", async () => {
    const names = fc.shuffledSubarray(Array.from('abcdefg'), { minLength: 2 });
    await fc.assert(
      fc.property(names, fc.iterator(fc.nat(), { minLength: Infinity }), async (order, draws) => {
        const { clock, start } = createCluster();
        const hosts = order.map((name, at) =>
          start(name, { bootstrap: at === 0 ? [] : ids(order[(draws.next().value ?? 0) % at] as string) }),
        );
        await clock.advance(15_000);
        expect(trackersOf(hosts)).toEqual([order.toSorted()[0]]);
      }),
      { numRuns: propertyRuns(20) },
    );
  });

  test('splits the quota shares across a network partition so that they sum to 1, and merges afterwards', async () => {
    const { clock, networks, start, shareOf } = createCluster();
    const hosts = [start('s', { role: 'seeder' }), ...Array.from('abcd').map((name) => start(name))];
    await clock.advance(5000);
    const isRemote = (name: string): boolean => 'cd'.includes(name);
    networks.isPartitioned = (x, y) => isRemote(x) !== isRemote(y);
    await clock.advance(30_000);
    expect(hosts.map(({ peer }) => shareOf(peer))).toEqual([0.6, 0, 0, 0.4, 0]);
    networks.isPartitioned = () => false;
    await clock.advance(15_000);
    expect(trackersOf(hosts)).toEqual(['s']);
    expect(shareOf('s')).toBe(1);
  });

  test('never lets the sum of the quota shares exceed 1 under any sequence of restarts and partitions', async () => {
    const nodes = Array.from('abcd');
    const step = fc.record({ remote: fc.subarray(nodes), restarted: fc.subarray(['s', ...nodes]) });
    await fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 3 }), async (steps) => {
        const { clock, networks, start, shareOf } = createCluster();
        const launch = (name: string) => start(name, { role: name === 's' ? 'seeder' : 'node' });
        const hosts = new Map(['s', ...nodes].map((name) => [name, launch(name)]));
        await clock.advance(5000);
        for (const { remote, restarted } of steps) {
          for (const name of restarted) hosts.get(name)?.close();
          await clock.advance(1000);
          networks.isPartitioned = (x, y) => remote.includes(x) !== remote.includes(y);
          for (const name of restarted) hosts.set(name, launch(name));
          await clock.advance(15_000);
          expect([...hosts.keys()].reduce((sum, name) => sum + shareOf(name), 0)).toBeLessThan(1.001);
        }
      }),
      { numRuns: propertyRuns(10) },
    );
  });

  test("reserves an offline host's quota share until it is expelled, even on hosts that join later", async () => {
    const { clock, networks, expelled, start, shareOf } = createCluster();
    start('s', { role: 'seeder' });
    const absent = start('a');
    await clock.advance(5000);
    absent.close();
    await clock.advance(700_000);
    start('b');
    await clock.advance(5000);
    networks.isPartitioned = () => true;
    await clock.advance(15_000);
    expect([shareOf('s'), shareOf('b')]).toEqual([1 / 3, 1 / 3]);
    expelled.add('a');
    await clock.advance(1000);
    expect([shareOf('s'), shareOf('b')]).toEqual([1 / 2, 1 / 2]);
  });
});

describe('a second seeder', () => {
  const memberOf = (peer: string, role: Role): Member => {
    const facts = { version: '0', host: peer, zone: '', addresses: [], dataAddresses: [] };
    return { peer: peer as PeerId, role, ...facts };
  };

  test('learns the offline hosts from the first seeder on takeover, and ignores hosts invented by a node', async () => {
    const { clock, networks, start, shareOf } = createCluster();
    start('t', { role: 'seeder' });
    const [a, ...offline] = ['a', 'b', 'c', 'd'].map((name) => start(name));
    await clock.advance(5000);
    for (const host of offline) host.close();
    start('s', { role: 'seeder' });
    await clock.advance(10_000);
    const member = memberOf('invented', 'node');
    const send = a?.client.open(memberChannel, { onNotice() {} });
    send?.({ member, isOther: true });
    await clock.advance(1000);
    expect(shareOf('s')).toBe(3 / 6);
    networks.isPartitioned = () => true;
    await clock.advance(15_000);
    expect(shareOf('a')).toBe(1 / 6);
  });

  test('fails over to the second seeder even if a neighbor reports a forged address for it', async () => {
    const { clock, start } = createCluster();
    const first = start('s', { role: 'seeder' });
    const second = start('t', { role: 'seeder' });
    const [hostile, a] = [start('Z', { bootstrap: ids('s') }), start('a', { bootstrap: ids('s', 'Z') })];
    await clock.advance(5000);
    const tracker = { ...memberOf('t', 'seeder'), addresses: ['false'] };
    const member = memberOf('Z', 'node');
    hostile.stall();
    hostile.network.handle(DESCRIBE_CALL, { maxRequestBytes: 0 }, async () =>
      descriptionMessage.encode({ member, tracker }),
    );
    const dial = a.network.dial.bind(a.network);
    a.network.dial = (peer, addresses, options) =>
      addresses.includes('false') ? Promise.reject(new Error('no address')) : dial(peer, addresses, options);
    second.network.dial = () => Promise.reject(new Error('dialing is disabled'));
    await clock.advance(5000);
    first.kill();
    await clock.advance(10_000);
    expect(a.client.current()?.peer).toBe('t');
  });
});
