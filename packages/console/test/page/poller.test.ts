import { createVirtualClock } from '@quarry/runtime';
import { describe, expect, test } from 'vitest';
import { ApiError } from '../../src/page/api-client.ts';
import type { PageClock } from '../../src/page/browser-clock.ts';
import { createPoller } from '../../src/page/poller.ts';
import type { Polled } from '../../src/page/poller.ts';

function start(answers: (count: number) => number | Error | Promise<number>, everyMs = 1000) {
  const virtual = createVirtualClock();
  const clock: PageClock = { wallMs: () => virtual.now(), after: (ms, work) => virtual.after(ms, work) };
  const requested: number[] = [];
  const notified: Polled<number>[] = [];
  const poller = createPoller<number>(clock, {
    everyMs,
    async read(signal) {
      requested.push(virtual.now());
      const answer = answers(requested.length);
      if (answer instanceof Error) throw answer;
      return await Promise.race([
        answer,
        new Promise<never>((_, reject) => {
          signal.addEventListener('abort', () => reject(signal.reason));
        }),
      ]);
    },
    onChange: (polled) => void notified.push(polled),
  });
  const pass = async (ms: number): Promise<void> => {
    for (let passed = 0; passed < ms; passed += 250) {
      await virtual.advance(250);
    }
  };
  return { poller, requested, notified, pass, last: () => notified.at(-1) };
}

const gone = new ApiError('gone', 'the daemon is not responding');

describe('the poller', () => {
  test('polls at the configured interval while requests succeed', async () => {
    const { requested, pass, last } = start((count) => count);
    await pass(3000);
    expect(requested).toEqual([0, 1000, 2000, 3000]);
    expect(last()).toMatchObject({ value: 4, error: undefined });
  });

  test('doubles the polling delay after each failure up to 30 s, and retains the last value', async () => {
    const { requested, pass, last } = start((count) => (count === 1 ? 7 : gone));
    await pass(130_000);
    expect(requested.slice(0, 8)).toEqual([0, 1000, 2000, 4000, 8000, 16_000, 32_000, 62_000]);
    expect(last()).toMatchObject({ value: 7, atMs: 0, error: gone });
  });

  test('returns to the normal polling interval after the first success', async () => {
    const { requested, pass } = start((count) => (count <= 2 ? gone : count));
    await pass(5000);
    expect(requested).toEqual([0, 1000, 3000, 4000, 5000]);
  });

  test('does not poll while the page is hidden, and polls immediately when it becomes visible', async () => {
    const { poller, requested, pass } = start((count) => count);
    await pass(1000);
    poller.setVisible(false);
    await pass(60_000);
    expect(requested).toHaveLength(2);
    poller.setVisible(true);
    await pass(250);
    expect(requested).toHaveLength(3);
  });

  test('stops polling when the token is invalid', async () => {
    const { requested, pass, last } = start(() => new ApiError('unauthorized', 'the token was revoked'));
    await pass(120_000);
    expect(requested).toEqual([0]);
    expect(last()).toMatchObject({ nextAtMs: undefined });
  });

  test('times out a request that receives no response, and polls again', async () => {
    const { requested, pass, last } = start((count) => (count === 1 ? new Promise<number>(() => {}) : count));
    await pass(9000);
    expect(requested).toHaveLength(1);
    await pass(2000);
    expect(requested).toHaveLength(2);
    expect(last()).toMatchObject({ value: 2 });
  });

  test('reports no changes after polling is stopped', async () => {
    const { poller, notified, pass } = start((count) => count);
    await pass(1000);
    poller.stop();
    const count = notified.length;
    await pass(10_000);
    expect(notified).toHaveLength(count);
  });
});
