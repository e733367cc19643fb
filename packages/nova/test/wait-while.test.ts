import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { waitWhile } from '../src/writer/wait-while.ts';

test.for([0, 3, 50, 700, 9000, 119_000, Infinity])(
  'notices a step that completes after %d ms promptly and with few polls',
  async (stepMs) => {
    const clock = createVirtualClock();
    const beganAtMs = clock.now();
    const pollsAtMs: number[] = [];
    const isPending = async (): Promise<boolean> => {
      pollsAtMs.push(clock.now() - beganAtMs);
      return clock.now() - beganAtMs < stepMs;
    };
    const waiting = waitWhile(clock, isPending, { minPauseMs: 5, timeoutMs: 120_000 });
    await clock.advance(130_000);
    const endMs = Math.min(stepMs, 120_000);
    expect(await waiting).toBe(stepMs < Infinity);
    expect(pollsAtMs.at(-1)).toBeGreaterThanOrEqual(endMs);
    expect(pollsAtMs.at(-1)).toBeLessThanOrEqual(endMs + Math.min(1000, 5 + endMs / 4));
    expect(pollsAtMs.length).toBeLessThan(30 + endMs / 1000);
  },
);
