import { createVirtualClock } from '@quarry/runtime';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { createGuestPriority } from '../../src/lazy/guest-priority.ts';
import { CHUNK_BYTES, createReadAhead, MAX_AHEAD_BYTES } from '../../src/lazy/read-patterns.ts';

test('background work never runs during a read of a guest, and ends although the guest never pauses for long', async () => {
  const rhythm = fc.record({ readMs: fc.integer({ min: 1, max: 300 }), pauseMs: fc.integer({ min: 200, max: 3000 }) });
  const check = fc.asyncProperty(rhythm, async ({ readMs, pauseMs }) => {
    const clock = createVirtualClock();
    const priority = createGuestPriority(clock);
    const { signal } = new AbortController();
    let [leftMs, isDone] = [500, false];
    let current: AbortSignal | undefined;
    const work = async (options: { signal: AbortSignal }): Promise<void> => {
      for (current = options.signal; leftMs > 0; leftMs -= 50) await clock.sleep(50, options);
      current = undefined;
    };
    const filling = priority.background(work, { quietMs: 1000, signal }).then(() => (isDone = true));
    const guest = async (): Promise<void> => {
      while (!isDone && clock.now() < 60_000) {
        await priority.urgent(async () => {
          await clock.sleep(readMs);
          expect(current?.aborted).not.toBe(false);
        });
        await clock.sleep(pauseMs);
      }
      expect(isDone).toBe(true);
    };
    await Promise.all([filling, guest(), clock.advance(70_000)]);
  });
  await fc.assert(check, { numRuns: 6 });
});

test('a scan reads ahead more and more, also among other reads, but only after a miss', () => {
  fc.assert(
    fc.property(fc.integer({ min: 4096, max: 2 ** 20 }), fc.boolean(), (length, hasMissed) => {
      const aheadOf = createReadAhead();
      let ahead = 0;
      for (let from = 0; from <= 2 * MAX_AHEAD_BYTES; from += length) {
        ahead = aheadOf({ from, to: from + length }, hasMissed && from === 0);
        const elsewhere = 2 ** 40 - (from + length) * CHUNK_BYTES;
        if (ahead > (from + length) / 2 || aheadOf({ from: elsewhere, to: elsewhere + 1 }, true) > 0) return false;
      }
      return ahead === (hasMissed ? MAX_AHEAD_BYTES : 0);
    }),
  );
});
