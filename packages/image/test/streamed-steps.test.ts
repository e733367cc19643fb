import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { ImageStep } from '../src/image-steps.ts';
import { streamedSteps, type Arrivals } from '../src/stream/streamed-steps.ts';

const STALL_MS = 10_000;

/** Two steps, the second after `comesAtMs`. Meanwhile parts of the image arrive regularly, here or on other hosts. */
async function stream(options: {
  readonly comesAtMs: number;
  readonly arrivesEveryMs: number;
  readonly spreadsEveryMs?: number;
}) {
  const clock = createVirtualClock();
  const stop = new AbortController();
  let [count, spreads] = [0, 0];
  const told: string[] = [];
  const arrive = (): void => {
    count += 1; // a piece, or a part of one
    clock.after(options.arrivesEveryMs, arrive);
  };
  arrive();
  const spread = (): void => {
    spreads += 1;
    clock.after(options.spreadsEveryMs ?? Infinity, spread);
  };
  if (options.spreadsEveryMs) spread();
  const steps = [0, 1].map((n) => ({ offset: n, length: 1, parts: [{}] }) as unknown as ImageStep);
  const arrivals = { until: async () => {}, end: () => {} } as unknown as Arrivals;
  const deps = {
    clock,
    arrivals,
    comes: () => count,
    moves: () => count + spreads,
    load: async ({ offset }: ImageStep) => {
      if (offset === 1) await clock.sleep(options.comesAtMs, { signal: stop.signal });
      return new Uint8Array([offset]);
    },
    rescue: async ({ offset }: ImageStep) => {
      told.push(`rescued ${offset}`);
      return new Uint8Array([offset]);
    },
    hurry: () => void told.push('hurried'),
    stop: () => stop.abort(new Error('over')),
  };
  const given: number[] = [];
  let isOver = false;
  const reading = (async () => {
    const all = (async function* (): AsyncGenerator<ImageStep> {
      yield* steps;
    })();
    for await (const { offset } of streamedSteps(deps, all, { stallMs: STALL_MS, signal: stop.signal }))
      given.push(offset);
  })().finally(() => (isOver = true));
  for (let n = 0; !isOver && n < 1000; n += 1) await clock.advance(500);
  await reading;
  return { given, told, atMs: clock.now() };
}

test('what is needed next is waited for as long as other parts of the image come: a slow link is no reason to read from the origin', async () => {
  const { given, told } = await stream({ comesAtMs: 6 * STALL_MS, arrivesEveryMs: STALL_MS / 5 });
  expect(given).toEqual([0, 1]);
  expect(told).toEqual([]);
});

test('when nothing comes at all it is asked for again, and then taken from the origin', async () => {
  const { given, told, atMs } = await stream({ comesAtMs: 60 * STALL_MS, arrivesEveryMs: 1e9 });
  expect(given).toEqual([0, 1]);
  expect(told).toEqual(['hurried', 'rescued 1']);
  expect(atMs).toBeLessThan(1.2 * STALL_MS);
});

test('while others get something of the image it is asked for again, and not read from the origin: this is how a stampede begins', async () => {
  const { given, told } = await stream({
    comesAtMs: 6 * STALL_MS,
    arrivesEveryMs: 1e9,
    spreadsEveryMs: STALL_MS / 5,
  });
  expect(given).toEqual([0, 1]);
  expect(told).toEqual(['hurried']);
});

test('a step is not loaded before those in front of it are here: what waits for the network takes no memory', async () => {
  const stop = new AbortController();
  const loaded: number[] = [];
  const here = [0, 1, 2, 3].map(() => {
    let arrive = (): void => {};
    const arrived = new Promise<void>((resolve) => (arrive = resolve));
    return { arrived, arrive };
  });
  const deps = {
    clock: createVirtualClock(),
    arrivals: { until: ([part]: number[]) => here[part ?? 0]?.arrived } as unknown as Arrivals,
    comes: () => 0,
    moves: () => 0,
    load: async ({ offset }: ImageStep) => {
      loaded.push(offset);
      return new Uint8Array([offset]);
    },
    rescue: undefined,
    hurry: () => {},
    stop: () => stop.abort(new Error('over')),
  };
  const all = (async function* (): AsyncGenerator<ImageStep> {
    for (const n of here.keys()) yield { offset: n, length: 1, parts: [n] } as unknown as ImageStep;
  })();
  const steps = streamedSteps(deps, all, { stallMs: STALL_MS, signal: stop.signal })[Symbol.asyncIterator]();
  const first = steps.next();
  for (const n of [3, 1, 2]) here[n]?.arrive();
  await deps.clock.advance(1);
  expect(loaded).toEqual([]);
  here[0]?.arrive();
  expect((await first).value).toMatchObject({ offset: 0 });
  await deps.clock.advance(1);
  expect(loaded).toEqual([0, 1, 2, 3]);
  await steps.return(undefined);
});
