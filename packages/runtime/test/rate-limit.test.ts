import { describe, expect, test } from 'vitest';
import { createRateLimit } from '../src/rate-limit.ts';
import type { RateLimit } from '../src/rate-limit.ts';
import { createSeededRandom } from '../src/random.ts';
import type { TurnOptions } from '../src/turn-queue.ts';
import { createVirtualClock } from '../src/virtual-clock.ts';
import type { VirtualClock } from '../src/virtual-clock.ts';

interface Flow {
  passedBytes: number;
}

/** Starts a flow that takes slices until it is stopped. Processing each slice takes `costMs`. */
function run(
  limit: RateLimit,
  clock: VirtualClock,
  costMs: () => number = () => 0,
): Flow & { readonly stop: () => void } {
  const stopping = new AbortController();
  const { signal } = stopping;
  const counted = { passedBytes: 0, stop: () => stopping.abort() };
  const work = async (): Promise<void> => {
    while (!signal.aborted) {
      const bytes = limit.slice(1024 * 1024);
      await limit.take(bytes, { signal });
      counted.passedBytes += bytes;
      const pauseMs = costMs();
      if (pauseMs > 0) await clock.sleep(pauseMs, { signal });
    }
  };
  work().catch(() => {});
  return counted;
}

function takingAs(limit: RateLimit, turn: TurnOptions): RateLimit {
  return { ...limit, take: (bytes, options) => limit.take(bytes, { ...options, ...turn }) };
}

describe.for([1e6, 10e6, 100e6])('rate limit of %d bytes per second', (rate) => {
  test('stays within 3% of the rate limit over the first three seconds', async () => {
    const clock = createVirtualClock();
    const limit = createRateLimit(clock, rate);
    const flows = Array.from({ length: 5 }, () => run(limit, clock));
    await clock.advance(3000);
    const passed = flows.reduce((sum, { passedBytes }) => sum + passedBytes, 0);
    for (const { stop } of flows) stop();
    expect(passed / (3 * rate)).toBeGreaterThan(0.97);
    expect(passed / (3 * rate)).toBeLessThanOrEqual(1.0);
  });

  test('reaches the rate limit with a single flow that spends time between slices', async () => {
    const clock = createVirtualClock();
    const random = createSeededRandom(1);
    const limit = createRateLimit(clock, rate);
    const one = run(limit, clock, () => random.next() * 2); // at most 2 ms per slice of 2.6 to 10 ms
    await clock.advance(3000);
    one.stop();
    expect(one.passedBytes / (3 * rate)).toBeGreaterThan(0.97);
    expect(one.passedBytes / (3 * rate)).toBeLessThanOrEqual(1.0);
  });

  test('shares the rate limit evenly between flows', async () => {
    const clock = createVirtualClock();
    const limit = createRateLimit(clock, rate);
    const flows = Array.from({ length: 4 }, () => run(limit, clock));
    await clock.advance(3000);
    for (const { stop, passedBytes } of flows) {
      stop();
      expect(passedBytes / ((3 * rate) / 4)).toBeGreaterThan(0.95);
    }
  });
});

test('does not allow a burst after an idle period', async () => {
  const clock = createVirtualClock();
  const limit = createRateLimit(clock, 1e6);
  const before = run(limit, clock);
  await clock.advance(1000);
  before.stop();
  await clock.advance(60_000);
  const after = run(limit, clock);
  await clock.advance(1000);
  after.stop();
  expect(after.passedBytes).toBeLessThanOrEqual(1e6);
  expect(after.passedBytes).toBeGreaterThan(0.97e6);
});

test('applies a rate change immediately, including to waiting callers', async () => {
  const clock = createVirtualClock();
  const limit = createRateLimit(clock, 10);
  const one = run(limit, clock);
  await clock.advance(1000);
  expect(one.passedBytes).toBe(0);
  limit.setRate(1e6);
  await clock.advance(1000);
  expect(one.passedBytes).toBeGreaterThan(0.97e6);
  limit.setRate(Infinity);
  expect(limit.take(1e9)).toBeUndefined();
  one.stop();
});

test('consumes no budget for a canceled caller, and continues with later callers', async () => {
  const clock = createVirtualClock();
  const limit = createRateLimit(clock, 1000);
  const leaving = new AbortController();
  const large = limit.take(1e6, { signal: leaving.signal });
  let isServed = false;
  const small = Promise.resolve(limit.take(500)).then(() => (isServed = true));
  await clock.advance(100);
  leaving.abort(new Error('not wanted'));
  await expect(large).rejects.toThrow('not wanted');
  await clock.advance(450);
  await small;
  expect(isServed).toBe(true);
  expect(clock.pending).toBe(0);
  await expect(limit.take(1, { signal: leaving.signal })).rejects.toThrow('not wanted');
});

test('rejects invalid rates and byte counts', () => {
  const clock = createVirtualClock();
  for (const rate of [0, -1, Number.NaN]) expect(() => createRateLimit(clock, rate)).toThrow(TypeError);
  expect(() => createRateLimit(clock, 1).take(Number.NaN)).toThrow(TypeError);
});

test.for([1, 30])(
  'gives three quarters of the rate to %d urgent flows, and the rest to ten normal flows',
  async (count) => {
    const clock = createVirtualClock();
    const limit = createRateLimit(clock, 1e6);
    const urgentLimit = takingAs(limit, { isUrgent: true });
    const others = Array.from({ length: 10 }, () => run(limit, clock));
    const urgent = Array.from({ length: count }, () => run(urgentLimit, clock, () => 1));
    await clock.advance(2000);
    const shareOf = (flows: readonly Flow[]): number => flows.reduce((sum, flow) => sum + flow.passedBytes, 0) / 2e6;
    for (const { stop } of [...others, ...urgent]) stop();
    expect(shareOf(urgent)).toBeCloseTo(0.75, 1);
    expect(shareOf(others)).toBeCloseTo(0.25, 1);
  },
);

describe('fairness between owners', () => {
  const flowsOf = (limit: RateLimit, clock: VirtualClock, count: number, turn: TurnOptions) =>
    Array.from({ length: count }, () => run(takingAs(limit, turn), clock, () => 1));
  const bytesOf = (flows: readonly Flow[]): number => flows.reduce((sum, flow) => sum + flow.passedBytes, 0);
  const mixes = [0, 1, 4, 40].flatMap((plain) => [0, 1, 4, 40].map((urgent) => [plain, urgent]));

  test.for(mixes)(
    "keeps two thirds of each owner's fair share against a greedy owner with %d normal and %d urgent flows",
    async (mix) => {
      const [plain = 0, urgent = 0] = mix;
      const clock = createVirtualClock();
      const limit = createRateLimit(clock, 1e6);
      const honest = [1, 2, 4, 4].map((count, at) => flowsOf(limit, clock, count, { owner: `${at}` }));
      const greedy = [
        ...flowsOf(limit, clock, plain, { owner: 'greedy' }),
        ...flowsOf(limit, clock, urgent, { owner: 'greedy', isUrgent: true }),
      ];
      await clock.advance(20_000);
      const all = [...honest.flat(), ...greedy];
      for (const { stop } of all) stop();
      for (const flows of honest) expect(bytesOf(flows)).toBeGreaterThan(20e6 / 5 / 1.5);
      expect(bytesOf(all)).toBeGreaterThan(0.97 * 20e6);
    },
  );

  const visits = [0, 4].flatMap((urgent) => [100, 1000, 4000].map((visitMs) => [visitMs, urgent]));

  test.for(visits)(
    'gives owners that alternate every %d ms over 70 percent of the rate against a greedy one with %d urgent flows',
    async (visit) => {
      const [visitMs = 0, urgent = 0] = visit;
      const clock = createVirtualClock();
      const limit = createRateLimit(clock, 1e6);
      const greedy = [
        ...flowsOf(limit, clock, 8, { owner: 'greedy' }),
        ...flowsOf(limit, clock, urgent, { owner: 'greedy', isUrgent: true }),
      ];
      let honestBytes = 0;
      for (let at = 0; at < 120_000 / visitMs; at += 1) {
        const flows = flowsOf(limit, clock, 1, { owner: `${at % 4}` });
        await clock.advance(visitMs);
        for (const { stop } of flows) stop();
        honestBytes += bytesOf(flows);
      }
      for (const { stop } of greedy) stop();
      expect(honestBytes / 120e6).toBeGreaterThan(0.7);
      expect(bytesOf(greedy) / 120e6).toBeGreaterThan(0.2);
    },
  );

  test("gives an owner's urgent flows three quarters of the rate indefinitely if no other owner is waiting", async () => {
    const clock = createVirtualClock();
    const limit = createRateLimit(clock, 1e6);
    const urgent = flowsOf(limit, clock, 2, { owner: 'a', isUrgent: true });
    const others = flowsOf(limit, clock, 4, { owner: 'a' });
    await clock.advance(20_000);
    for (const { stop } of [...urgent, ...others]) stop();
    expect(bytesOf(urgent) / 20e6).toBeCloseTo(0.75, 1);
  });

  test('always prioritizes the urgent requests of an owner that rarely makes them', async () => {
    const clock = createVirtualClock();
    const limit = createRateLimit(clock, 1e6);
    const others = Array.from({ length: 20 }, (_, at) => flowsOf(limit, clock, 1, { owner: `${at}` })).flat();
    for (let read = 0; read < 200; read += 1) {
      let hasPassed = false;
      void limit.take(10_000, { owner: 'guest', isUrgent: true })?.then(() => (hasPassed = true));
      await clock.advance(25);
      expect(hasPassed).toBe(true);
      await clock.advance(75);
    }
    for (const { stop } of others) stop();
  });
});

test('grants tryTake() only unused budget, and never ahead of a waiting caller', async () => {
  const clock = createVirtualClock();
  const limit = createRateLimit(clock, 1e6);
  const first = limit.take(1000);
  await clock.advance(11);
  await first;
  expect([limit.tryTake(10_500), limit.tryTake(9500), limit.tryTake(1000)]).toEqual([false, true, false]);
  const waiting = limit.take(10_000);
  await clock.advance(5);
  expect(limit.tryTake(1)).toBe(false);
  await clock.advance(5);
  await waiting;
});
