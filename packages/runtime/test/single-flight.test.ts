import { describe, expect, test } from 'vitest';
import { createSingleFlight } from '../src/concurrency.ts';

/** Creates a work function that the test resolves or rejects manually. */
function createWork(): {
  readonly run: (signal: AbortSignal) => Promise<string>;
  readonly started: AbortSignal[];
  finish(value: string): void;
  fail(error: Error): void;
} {
  const started: AbortSignal[] = [];
  let gate = Promise.withResolvers<string>();
  return {
    run: (signal) => {
      started.push(signal);
      gate = Promise.withResolvers<string>();
      return gate.promise;
    },
    started,
    finish: (value) => gate.resolve(value),
    fail: (error) => gate.reject(error),
  };
}

describe('single flight', () => {
  test('runs the work once for concurrent callers with the same key', async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    const results = [flight.run('a', work.run), flight.run('a', work.run), flight.run('a', work.run)];
    expect(flight.size).toBe(1);
    work.finish('done');
    expect(await Promise.all(results)).toEqual(['done', 'done', 'done']);
    expect(work.started.length).toBe(1);
    expect(flight.size).toBe(0);
  });

  test('runs different keys separately, and reruns the work for a later caller', async () => {
    const flight = createSingleFlight<string>();
    const [a, b] = [createWork(), createWork()];
    const both = [flight.run('a', a.run), flight.run('b', b.run)];
    a.finish('a');
    b.finish('b');
    expect(await Promise.all(both)).toEqual(['a', 'b']);
    const again = flight.run('a', a.run);
    a.finish('a again');
    expect(await again).toBe('a again');
  });

  test('propagates a failure to all concurrent callers without caching it', async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    const results = [flight.run('a', work.run), flight.run('a', work.run)];
    work.fail(new Error('broken'));
    expect((await Promise.allSettled(results)).map(({ status }) => status)).toEqual(['rejected', 'rejected']);
    const again = flight.run('a', work.run);
    work.finish('done');
    expect(await again).toBe('done');
  });

  test('lets one caller cancel without affecting the others', async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    const controller = new AbortController();
    const leaver = flight.run('a', work.run, { signal: controller.signal });
    const stayer = flight.run('a', work.run);
    controller.abort(new Error('enough'));
    await expect(leaver).rejects.toThrow('enough');
    expect(work.started[0]?.aborted).toBe(false);
    work.finish('done');
    expect(await stayer).toBe('done');
  });

  test("cancels the shared work with the last caller's reason once all callers have canceled", async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    const [first, second] = [new AbortController(), new AbortController()];
    const results = [
      flight.run('a', work.run, { signal: first.signal }),
      flight.run('a', work.run, { signal: second.signal }),
    ];
    first.abort(new Error('first'));
    second.abort(new Error('second'));
    await Promise.allSettled(results);
    expect(work.started[0]?.reason).toMatchObject({ message: 'second' });
    work.fail(new Error('no caller is waiting')); // an unhandled rejection would fail the run
    await new Promise((resolve) => setImmediate(resolve));
    expect(flight.size).toBe(0);
  });

  test('starts new work for a caller that arrives while canceled work is still finishing', async () => {
    const flight = createSingleFlight<string>();
    const [dying, fresh] = [createWork(), createWork()];
    const controller = new AbortController();
    const gone = flight.run('a', dying.run, { signal: controller.signal });
    controller.abort(new Error('enough'));
    await expect(gone).rejects.toThrow('enough');
    const next = flight.run('a', fresh.run);
    dying.fail(new Error('canceled late'));
    await new Promise((resolve) => setImmediate(resolve));
    expect(flight.size).toBe(1);
    fresh.finish('done');
    expect(await next).toBe('done');
  });

  test('does not abort the signal of finished work, because the result may still use it', async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    const result = flight.run('a', work.run);
    work.finish('an open stream');
    await result;
    expect(work.started[0]?.aborted).toBe(false);
  });

  test('does not start work for a caller whose signal is already aborted', async () => {
    const flight = createSingleFlight<string>();
    const work = createWork();
    await expect(flight.run('a', work.run, { signal: AbortSignal.abort(new Error('late')) })).rejects.toThrow('late');
    expect(work.started.length).toBe(0);
  });

  test('turns a synchronous throw into a rejection and leaves no entry behind', async () => {
    const flight = createSingleFlight<string>();
    const thrower = (): Promise<string> => {
      throw new TypeError('mistake');
    };
    await expect(flight.run('a', thrower)).rejects.toThrow('mistake');
    expect(flight.size).toBe(0);
  });
});
