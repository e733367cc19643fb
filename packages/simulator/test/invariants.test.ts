// Each invariant is tested by running the same scenario with and without an injected bug.
import type { Storm } from '@quarry/scenario';
import type { Scheduler, SegmentNotice } from '@quarry/tracker/decisions';
import { describe, expect, test } from 'vitest';
import type { SimulationResult } from '../src/simulation.ts';
import { runWorld } from '../src/world/simulate.ts';
import { createWorld } from '../src/world/create-world.ts';
import type { Defects } from '../src/world/world.ts';
import { evenStorm, RATE } from './support/even-storm.ts';

const run = (storm: Storm, defects?: Defects): Promise<SimulationResult> =>
  runWorld(createWorld(storm, undefined, defects));
const names = ({ broken }: SimulationResult): string[] => [...new Set(broken.map(({ name }) => name))];

/** Injects a bug that alters the scheduler's notices before they are sent. */
function changing(change: (notice: SegmentNotice) => SegmentNotice): Defects {
  const wrapScheduler = (scheduler: Scheduler): Scheduler => ({
    ...scheduler,
    decide: (...now) => new Map([...scheduler.decide(...now)].map(([peer, notice]) => [peer, change(notice)])),
  });
  return { wrapScheduler };
}

describe('invariant checks', () => {
  test('detects every corrupt chunk that a host accepts, but lists only the first few', async () => {
    const storm = evenStorm(3, {
      origin: { seeders: 0 },
      holdings: [{ host: 0, run: { pack: 0, firstChunk: 0, chunkCount: 1024 } }],
      faults: [{ kind: 'malicious', host: 0, atMs: 0, behavior: 'badChunks' }],
    });
    const { report, broken } = await run(storm, { skipsVerification: true });
    expect([report.badChunksAccepted, report.invariantsBroken, broken.length]).toEqual([2048, 2048, 21]);
    const honest = await run(storm);
    expect([honest.report.badChunksAccepted, honest.report.finished, honest.broken]).toEqual([0, 1, []]);
  });

  test.each([1, 0])(
    'detects reads from the Glance store that exceed the rate limit, with %i seeders',
    async (seeders) => {
      const storm = evenStorm(4, { origin: { seeders, isReadable: true, budgetBytesPerSecond: 0.7 * RATE } });
      expect(names(await run(storm, { ignoresLimit: true }))).toEqual(['budgetExceeded']);
      expect(names(await run(storm))).toEqual([]);
    },
  );

  test('detects too many concurrent reads from Glance', async () => {
    const storm = evenStorm(4, { origin: { seeders: 0, isReadable: true, budgetReads: 1 } });
    expect(names(await run(storm, { ignoresLimit: true }))).toEqual(['tooManyReads']);
    expect(names(await run(storm))).toEqual([]);
  });

  test('detects a link that exceeds its bandwidth', async () => {
    const world = createWorld(evenStorm(1));
    const [link] = world.topology.down;
    if (link) link.open = () => Infinity;
    world.topology.origin.open = () => 100_000 + RATE / 100;
    expect(names(await runWorld(world))).toEqual(['linkExceeded']);
  });

  test('detects excessive read amplification when the tracker sends all hosts to the origin', async () => {
    const storm = evenStorm(4, { origin: { isReadable: true } });
    const toOrigin = changing((notice) => ({
      ...notice,
      assigned: notice.assigned.map((one) => ({ ...one, source: undefined })),
    }));
    expect(names(await run(storm, toOrigin))).toEqual(['amplificationExceeded']);
  });

  test('detects a download that fails although it was expected to finish', async () => {
    const result = await run(
      evenStorm(2),
      changing((notice) => ({ ...notice, assigned: [], isSpreading: false })),
    );
    expect([names(result), result.report.finished, result.report.expectedToFinish]).toEqual([['failed'], 0, 2]);
  });

  test('detects a download that hangs, whether or not it was expected to finish', async () => {
    const neverAssigns = (scheduler: Scheduler): Scheduler => {
      const notices = new Map<Parameters<Scheduler['leave']>[0], SegmentNotice>();
      return {
        ...scheduler,
        join: ({ peer }) => void notices.set(peer, { assigned: [], cancelled: [], unavailable: [], isSpreading: true }),
        decide: () => notices,
      };
    };
    const limitMs = 100_000;
    expect(names(await run(evenStorm(2, { limitMs }), { wrapScheduler: neverAssigns }))).toEqual(['unfinished']);
    const withoutSource = evenStorm(2, { limitMs, origin: { seeders: 0 } });
    expect(names(await run(withoutSource, { wrapScheduler: neverAssigns }))).toEqual(['hung']);
    expect(names(await run(withoutSource))).toEqual([]);
  });
});

test('does not expect a killed host to finish, but counts an unshelve that it finished before it was killed', async () => {
  const killed = async (atMs: number): Promise<unknown[]> => {
    const { report, broken } = await run(evenStorm(3, { faults: [{ kind: 'kill', host: 0, atMs }] }));
    return [report.finished, report.expectedToFinish, broken];
  };
  expect(await killed(1000)).toEqual([2, 2, []]);
  expect(await killed(30_000)).toEqual([3, 3, []]);
});
