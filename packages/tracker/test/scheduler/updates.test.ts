import type { PackId, PeerId } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import { NODE_PACKS, StreamTable } from '../../src/scheduler/stream-table.ts';
import { createScheduler } from '../../src/scheduler/scheduler.ts';
import type { Assignment, PackNeed, SegmentUpdate, StreamEnd } from '../../src/segments/segment-messages.ts';
import { MIB, emptyUpdate, range } from './model-cluster.ts';

const pack = 'pack' as PackId;
const peer = (name: string) => name as PeerId;
const needOf = (segments: number[], more: Partial<PackNeed> = {}): PackNeed => {
  return { pack, segments, segmentBytes: MIB, shares: segments.map(() => 255), hasOrigin: false, urgent: [], ...more };
};
const from = (source: string | undefined, segment = 0) => ({ pack, segment, source: source as PeerId | undefined });

/** Hosts whose name starts with "seeder" are seeders. A host joins when it sends its first update. */
function setUp() {
  const table = new StreamTable();
  const scheduler = createScheduler(table);
  let nowMs = 0;
  function send(name: string, lists: Partial<SegmentUpdate>): void {
    const host = { peer: peer(name), zone: '', isSeeder: name.startsWith('seeder') };
    if (!table.hosts.has(host.peer)) scheduler.join(host, nowMs);
    scheduler.update(host.peer, { ...emptyUpdate, ...lists }, nowMs);
  }
  /** Advances the time and returns the notices as lines such as "a reads 0 from b". */
  function decide(ms = 250, isSettling = false): string[] {
    nowMs += ms;
    return [...scheduler.decide(nowMs, { isSettling })].flatMap(([host, { assigned, cancelled, unavailable }]) => [
      ...cancelled.map(({ segment }) => `${host} stops ${segment}`),
      ...assigned.map(({ segment, source }) => `${host} reads ${segment} from ${source ?? 'origin'}`),
      ...unavailable.map(({ segment }) => `${host} cannot get ${segment}`),
    ]);
  }
  const hold = (name: string, whole: number[], partial: number[] = []) =>
    send(name, { holdings: [{ pack, whole, partial }] });
  const end = (name: string, source: string | undefined, outcome: StreamEnd['outcome']) =>
    send(name, { ended: [{ ...from(source), outcome }] });
  return { table, scheduler, send, decide, hold, end };
}

describe('a segment that no host has in full', () => {
  it('tries three partial holders before reading from the origin', () => {
    const { send, decide, hold, end } = setUp();
    for (const name of ['p', 'q', 'r', 's']) hold(name, [], [0]);
    send('a', { needs: [needOf([0], { hasOrigin: true })] });
    for (const name of ['p', 'q', 'r']) {
      expect(decide()).toEqual([`a reads 0 from ${name}`]);
      end('a', name, 'absent');
    }
    expect(decide()).toEqual(['a reads 0 from origin']);
  });

  it('tries three partial holders before reading from a seeder', () => {
    const { send, decide, hold, end } = setUp();
    hold('seeder', [0]);
    for (const name of ['p', 'q', 'r', 's']) hold(name, [], [0]);
    send('a', { needs: [needOf([0])] });
    for (const name of ['p', 'q', 'r']) {
      expect(decide()).toEqual([`a reads 0 from ${name}`]);
      end('a', name, 'absent');
    }
    expect(decide()).toEqual(['a reads 0 from seeder']);
  });

  it.each([1, 2, 3])(
    'penalizes no host and keeps the reader usable as a relay after misses at %d partial holders',
    (count) => {
      const { table, send, decide, hold, end } = setUp();
      const holders = ['p', 'q', 'r'].slice(0, count);
      hold('seeder', [0]);
      for (const name of holders) hold(name, [], [0]);
      send('a', { needs: [needOf([0])] });
      for (const name of holders) {
        expect(decide()).toEqual([`a reads 0 from ${name}`]);
        // The holder starts fetching the rest of the segment, but too late for this stream.
        send(name, { needs: [needOf([0])] });
        const [need] = table.hosts.get(peer(name))?.needs.values() ?? [];
        if (need) table.start(need, peer('seeder'), true, 0);
        end('a', name, 'absent');
        end(name, 'seeder', 'dropped');
      }
      expect(decide()).toEqual(['a reads 0 from seeder']);
      expect(table.hosts.get(peer('a'))?.avoided.size).toBe(0);
      send('b', { needs: [needOf([0])] });
      expect(decide()).toEqual(['b reads 0 from a']);
    },
  );

  it('waits a second for a busy partial holder, and then reads from it anyway', () => {
    const { send, decide, hold } = setUp();
    hold('seeder', [0]);
    hold('p', [1, 2, 3, 4], [0]);
    send('b', { needs: [needOf([1, 2, 3, 4])] });
    expect(decide()).toHaveLength(4);
    send('a', { needs: [needOf([0])] });
    expect([...decide(), ...decide()]).toEqual([]);
    expect(range(3).flatMap(() => decide())).toEqual(['a reads 0 from p']);
  });

  it('retries a partial holder once it has the complete segment', () => {
    const { send, decide, hold, end } = setUp();
    hold('b', [], [0]);
    send('a', { needs: [needOf([0])] });
    decide();
    end('a', 'b', 'absent');
    expect(decide()).toEqual(['a stops 0', 'a cannot get 0']);
    hold('b', [0]);
    expect(decide()).toEqual(['a reads 0 from b']);
  });

  it('assigns the origin read to one host with origin access, and distributes the segment afterwards', () => {
    const { send, decide, end } = setUp();
    send('a', { needs: [needOf([0])] });
    for (const name of ['b', 'c']) send(name, { needs: [needOf([0], { hasOrigin: true })] });
    expect(decide(250, true)).toEqual([]);
    expect([...decide(), ...decide()]).toEqual(['b reads 0 from origin']);
    end('b', undefined, 'whole');
    expect(new Set(decide(2).map((line) => line[0]))).toEqual(new Set(['a', 'c']));
  });

  it('reports a segment as unavailable once per change, but not while the tracker is settling', () => {
    const { scheduler, send, decide, hold } = setUp();
    send('a', { needs: [needOf([0])] });
    expect(decide(250, true)).toEqual([]);
    expect([...decide(), ...decide()]).toEqual(['a cannot get 0']);
    hold('b', [0]);
    expect(decide(2)).toEqual(['a reads 0 from b']);
    scheduler.leave(peer('b'), 0);
    expect([...decide(), ...decide()]).toEqual(['a stops 0', 'a cannot get 0']);
  });

  it('does not report a segment as unavailable after a single connection failure', () => {
    const { send, decide, hold, end } = setUp();
    hold('b', [0]);
    send('a', { needs: [needOf([0])] });
    decide();
    end('a', 'b', 'failed');
    expect([...decide(230), ...decide(), ...decide()]).toEqual(['a stops 0', 'a reads 0 from b']);
  });

  it("does not let unavailable segments block a host's later packs", () => {
    const { send, decide, hold } = setUp();
    hold('b', [0]);
    send('a', { needs: [...range(5).map((n) => needOf(range(64), { pack: `${n}` as PackId })), needOf([0])] });
    expect(range(4).flatMap(() => decide())).toContain('a reads 0 from b');
  });
});

describe('reports that cross a notice in flight', () => {
  it('ignores stale reports about a stream that has been replaced', () => {
    const { scheduler, send, decide, hold, end } = setUp();
    for (const name of ['b', 'c']) hold(name, [0]);
    send('a', { needs: [needOf([0])] });
    expect(decide()).toEqual(['a reads 0 from b']);
    scheduler.leave(peer('b'), 0);
    expect(decide()).toEqual(['a reads 0 from c']);
    send('a', { progress: [{ ...from('b'), isWhole: true, permille: 10 }] });
    end('a', 'b', 'failed');
    expect(decide()).toEqual([]);
    expect(scheduler.stats()).toMatchObject({ streams: 1, waitingSegments: 0 });
  });

  it('does not revive a canceled stream after a stale progress report', () => {
    const { scheduler, send, decide, hold } = setUp();
    hold('b', [0]);
    send('a', { needs: [needOf([0])] });
    decide();
    hold('b', []);
    expect(decide()).toContain('a stops 0');
    send('a', { progress: [{ ...from('b'), isWhole: true, permille: 10 }] });
    expect(scheduler.stats()).toMatchObject({ streams: 0, waitingSegments: 1 });
  });

  it('reassigns a stream that the host is not running', () => {
    const { send, decide, hold } = setUp();
    hold('b', [0]);
    send('a', { needs: [needOf([0])] });
    expect(range(24).flatMap(() => decide())).toEqual(['a reads 0 from b', 'a reads 0 from b']);
  });

  it('does not adopt streams that form a cycle', () => {
    const { send, decide } = setUp();
    send('a', { needs: [needOf([0])], progress: [{ ...from('b'), isWhole: true, permille: 10 }] });
    send('b', { needs: [needOf([0])], progress: [{ ...from('a'), isWhole: true, permille: 10 }] });
    expect(decide(2, true)).toContain('b stops 0');
  });
});

it('makes one host fetch an entire segment only if many hosts need parts of it', () => {
  const wholeStreams = (count: number): number => {
    const { scheduler, send, hold } = setUp();
    hold('seeder', [0]);
    for (const n of range(count)) send(`${n}`, { needs: [needOf([0], { shares: [50] })] });
    const notices = [...scheduler.decide(0, { isSettling: false }).values()];
    return notices.flatMap(({ assigned }) => assigned.filter(({ isWhole }) => isWhole)).length;
  };
  expect([wholeStreams(2), wholeStreams(10)]).toEqual([0, 1]);
});

it('suspends a node after two hosts receive corrupt data from it, but never a seeder', () => {
  for (const source of ['malicious', 'seeder']) {
    const { scheduler, send, decide, hold, end } = setUp();
    hold(source, [0]);
    const counts = ['a', 'b'].map((name) => {
      send(name, { needs: [needOf([0])] });
      decide();
      end(name, source, 'corrupt');
      send(name, { needs: [needOf([])] });
      return scheduler.stats().suspended.length;
    });
    expect(counts).toEqual([0, source === 'malicious' ? 1 : 0]);
  }
});

it('counts a segment as at risk until the tracker has seen it delivered to enough hosts', () => {
  const { scheduler, send, decide, hold, end } = setUp();
  hold('seeder', [0]);
  send('a', { needs: [needOf([0, 1])] });
  decide();
  hold('unverified', [0]);
  send('b', { needs: [needOf([0])] });
  expect(scheduler.atRisk(peer('seeder'), 1)).toEqual({ segments: 1, needers: ['a', 'b'] });
  hold('a', [0]);
  end('a', 'seeder', 'whole');
  expect([1, 2].map((minHolders) => scheduler.atRisk(peer('seeder'), minHolders).segments)).toEqual([0, 1]);
  expect(new Map(scheduler.holdings(pack)).get(peer('a'))).toEqual({ pack, whole: [0], partial: [] });
});

it.each([
  ['seeder', 2 * NODE_PACKS.max],
  ['node', 64_000], // 500 GiB in packs of 8 MiB
])('still finds the oldest pack of a %s that holds %i packs', (holder, count) => {
  const { send, decide, hold } = setUp();
  hold(holder, [0]);
  send(holder, { holdings: range(count).map((n) => ({ pack: `${n}` as PackId, whole: [0], partial: [] })) });
  send('a', { needs: [needOf([0])] });
  expect(decide()).toEqual([`a reads 0 from ${holder}`]);
});

it('bounds the number of holdings and needs stored per node', () => {
  const { table, send, decide } = setUp();
  const packs = range(NODE_PACKS.max + 100).map((n) => `${n}` as PackId);
  const segments = range(64);
  send('a', { holdings: packs.map((id) => ({ pack: id, whole: [], partial: [0] })) });
  send('a', { needs: packs.map((id) => needOf(segments, { pack: id })) });
  for (const _ of range(20)) decide();
  const host = table.hosts.get(peer('a'));
  expect(host?.holdings.size).toBe(NODE_PACKS.max);
  expect(host?.backlog.size).toBeLessThanOrEqual(NODE_PACKS.needed);
  expect(host?.needs.size).toBeLessThan(1200);
});

it.each(['seeder', 'holder'])(
  'limits a host that marks all needs urgent to 12 streams, none of which takes a slot on the %s',
  (source) => {
    const { table, send, decide, hold } = setUp();
    hold(source, range(64));
    const urgent = range(48).map((segment) => ({ segment, position: 0 }));
    // The malicious host's first streams start out as non-urgent.
    send('malicious', { needs: [needOf(range(2))] });
    decide();
    send('malicious', { needs: [needOf(range(48), { urgent })] });
    decide();
    send('honest', { needs: [needOf(range(2, 50))] });
    expect(decide()).toEqual(
      expect.arrayContaining([`honest reads 50 from ${source}`, `honest reads 51 from ${source}`]),
    );
    expect(table.hosts.get(peer('malicious'))?.receiving.size).toBeLessThanOrEqual(12);
  },
);

describe('random sequences of updates', () => {
  function expectConsistent({ hosts, packs, roots, idleSegments }: StreamTable): void {
    const problems: string[] = [];
    const check = (isTrue: boolean, problem: string) => void (isTrue || problems.push(problem));
    for (const host of [...hosts.values(), ...roots]) {
      check(host.queue.length + host.receiving.size === host.needs.size, 'a need is neither queued nor streaming');
      check(
        host.urgentSending === [...host.sending].filter(({ isUrgent }) => isUrgent).length,
        'the count of urgent streams is incorrect',
      );
      for (const need of host.urgentNeeds) check(host.needs.get(need.segment) === need, 'an urgent need is stale');
      for (const stream of host.sending) check(stream.need.stream === stream, 'an upload slot has leaked');
      for (const stream of host.receiving) {
        let depth = 0;
        for (let above = stream.parent; above && depth <= hosts.size; above = above.parent) depth += 1;
        check(depth <= hosts.size && !stream.isBroken, 'a stream is broken or part of a cycle');
      }
    }
    for (const segment of [...packs.values()].flatMap(({ segments }) => [...segments.values()])) {
      const { all, streams, seeders } = segment;
      check(
        all.waiting.size + streams.size > 0 !== idleSegments.has(segment),
        "a segment's idle state does not match its needs",
      );
      for (const source of [...all.sources, ...seeders])
        check(hosts.get(source.peer) === source, 'a host that left is still a source');
      for (const source of all.sources)
        check(all.open.has(source) !== source.parkedIn.has(all), 'a source is not exactly one of open and parked');
    }
    expect(problems).toEqual([]);
  }

  it.each(range(40))('keeps the tables consistent, serves all needs, and leaks no state (seed %i)', (seed) => {
    const random = createSeededRandom(seed);
    const below = (count: number): number => Math.floor(random.next() * count);
    const pick = <T>(values: readonly T[]): T => values[below(values.length)] as T;
    const some = <T>(create: () => T): T[] => range(pick([0, 0, 0, 1, 1, 3])).map(create);
    const names = ['a', 'b', 'c', 'd', 'e', 'seeder', 'seeder2'];
    const packs = ['x', 'y'] as PackId[];
    const segment = (): number => pick([0, 0, 1, 2, 63]);
    const stream = () => ({ pack: pick(packs), segment: segment(), source: pick([...names, undefined]) as PeerId });
    const outcomes = ['failed', 'whole', 'partial', 'absent', 'corrupt', 'dropped'] as const;
    const { table, scheduler, send, decide } = setUp();
    const running = (name: string): Assignment[] =>
      [...(table.hosts.get(peer(name))?.receiving ?? [])].map(({ need, from: source, isWhole }) => {
        return { pack: need.segment.pack.id, segment: need.segment.index, source, isWhole };
      });

    for (const _ of range(300)) {
      const name = pick(names);
      const known = () => ({ isWhole: below(4) > 0, ...pick([stream(), ...running(name)]) });
      if (below(15) === 0) scheduler.leave(peer(name), 0);
      else
        send(name, {
          ended: some(() => ({ ...known(), outcome: pick(outcomes) })),
          holdings: some(() => ({ pack: pick(packs), whole: some(segment), partial: some(segment) })),
          needs: some(() => {
            const lists = { shares: some(() => below(256)), segmentBytes: pick([0, MIB]), hasOrigin: below(2) > 0 };
            const urgent = some(() => ({ segment: segment(), position: pick([0, 7, 256]) }));
            return needOf([...some(segment), ...some(segment)], { pack: pick(packs), urgent, ...lists });
          }),
          progress: some(() => ({ ...known(), permille: below(1001), position: pick([0, 7, 256]) })),
        });
      if (below(2) === 0) scheduler.decideUrgent(peer(name), 0, { isSettling: false });
      if (below(2) === 0) continue;
      decide(pick([0, 2, 250, 250, 3000]), below(10) === 0);
      expectConsistent(table);
    }

    send('seeder3', { holdings: packs.map((id) => ({ pack: id, whole: range(64), partial: [] })) });
    for (const _ of range(60)) {
      decide();
      for (const name of names) send(name, { ended: running(name).map((each) => ({ ...each, outcome: 'whole' })) });
    }
    expect(scheduler.stats()).toMatchObject({ streams: 0, waitingSegments: 0 });

    send('a', { needs: [needOf(range(8, 10), { pack: pick(packs) })] });
    decide();
    for (const name of [...names, 'seeder3']) scheduler.leave(peer(name), 0);
    decide(600_000);
    const tables = [...Object.values(table), table.origin.sending].filter((each) => 'size' in each);
    expect(tables.flatMap((each) => [...each])).toEqual([table.origin]);
  });
});

describe('readers that do not report progress', () => {
  /**
   * Eight hosts each read one segment from a seeder, but only `reporting` of them report progress. Returns the
   * resulting notices.
   */
  function noticesWith(reporting: number, seconds: number): string[] {
    const { send, decide, hold } = setUp();
    hold('seeder', range(8));
    for (const host of range(8)) send(`h${host}`, { needs: [needOf([host])] });
    decide();
    return range(4 * seconds).flatMap((permille) => {
      for (const host of range(reporting))
        send(`h${host}`, { progress: [{ ...from('seeder', host), isWhole: true, permille }] });
      return decide();
    });
  }

  it('reassigns the stream of a silent reader after five seconds', () => {
    expect(noticesWith(7, 6)).toContain('h7 reads 7 from seeder');
  });

  it('keeps the stream of a silent reader for 30 s if most readers report late', () => {
    expect(noticesWith(2, 29)).toEqual([]);
    expect(noticesWith(2, 31)).toContain('h7 reads 7 from seeder');
  });
});

describe('the monitor', () => {
  /** Runs for `seconds`, calling `report` before each scheduling round, and returns the notices. */
  const noticesOf = (decide: () => string[], seconds: number, report: (step: number) => void): string[] =>
    range(4 * seconds).flatMap((step) => {
      report(step);
      return decide();
    });
  const progressOf = (source: string | undefined, segment: number, permille: number, isWhole = true) => ({
    progress: [{ ...from(source, segment), isWhole, permille }],
  });

  it('replaces a silent source with a node that has only part of the segment', () => {
    const { send, decide, hold } = setUp();
    hold('malicious', [0]);
    hold('b', [], [0]);
    send('a', { needs: [needOf([0], { shares: [50] })] });
    expect(decide()).toEqual(['a reads 0 from malicious']);
    expect(noticesOf(decide, 6, () => send('a', progressOf('malicious', 0, 0, false)))).toContain('a reads 0 from b');
  });

  it('keeps an origin read that stalls for two seconds', () => {
    const { send, decide } = setUp();
    const need = (segment: number) => ({ needs: [needOf([segment], { hasOrigin: true, segmentBytes: 256 * MIB })] });
    send('a', need(0));
    send('fast', need(1));
    decide();
    send('follower', need(0));
    decide();
    const report = (step: number): void => {
      send('a', progressOf(undefined, 0, 0));
      send('follower', progressOf('a', 0, 0));
      send('fast', progressOf(undefined, 1, 100 * (step + 1)));
    };
    expect(noticesOf(decide, 2, report)).toEqual([]);
  });

  it('keeps an urgent stream of a few chunks even if another host needs the segment', () => {
    const { table, send, decide, hold } = setUp();
    hold('seeder', [0]);
    send('guest', { needs: [needOf([0], { shares: [50], urgent: [{ segment: 0, position: 0 }] })] });
    send('b', { needs: [needOf([0], { shares: [50] })] });
    expect(decide()).toContain('guest reads 0 from seeder');
    noticesOf(decide, 7, (step) => {
      // The guest receives just enough for its stream not to count as stalled.
      send('guest', progressOf('seeder', 0, 5 * step, false));
      send('b', progressOf('seeder', 0, 30 * step, false));
    });
    expect(table.hosts.get(peer('guest'))?.leafUntilMs).toBe(0);
  });
});
