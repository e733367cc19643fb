import { createVirtualClock } from '../src/index.ts';
import { describe, expect, it } from 'vitest';
import { createStallWatch } from '../src/stall-watch.ts';

function watched(): {
  clock: ReturnType<typeof createVirtualClock>;
  watch: ReturnType<typeof createStallWatch>;
  stalls: number[];
} {
  const clock = createVirtualClock();
  const stalls: number[] = [];
  return { clock, watch: createStallWatch(clock, 1_000, () => stalls.push(clock.now())), stalls };
}

describe('stall watch', () => {
  it('reports a stall once, measured from the first call to expect()', async () => {
    const { clock, watch, stalls } = watched();
    watch.expect();
    await clock.advance(600);
    watch.expect(); // does not restart the timeout
    await clock.advance(5_000);
    expect(stalls).toEqual([1_000]);
  });

  it('measures the timeout from the latest progress, using only one timer', async () => {
    const { clock, watch, stalls } = watched();
    watch.expect();
    for (let i = 0; i < 50; i += 1) {
      await clock.advance(100);
      watch.touch();
      expect(clock.pending).toBe(1);
    }
    await clock.advance(999);
    expect(stalls).toEqual([]);
    await clock.advance(1);
    expect(stalls).toEqual([6_000]);
  });

  it('does not report a stall while paused', async () => {
    const { clock, watch, stalls } = watched();
    watch.expect();
    watch.pause();
    await clock.advance(10_000);
    watch.expect();
    await clock.advance(999);
    expect(stalls).toEqual([]);
    await clock.advance(1);
    expect(stalls).toEqual([11_000]);
  });

  it('leaves no timer behind after stop()', async () => {
    const { clock, watch, stalls } = watched();
    watch.expect();
    watch.stop();
    watch.touch();
    await clock.advance(10_000);
    expect([clock.pending, stalls]).toEqual([0, []]);
  });
});
