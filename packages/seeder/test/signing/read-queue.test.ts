import { createVirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createReadQueue } from '../../src/signing/read-queue.ts';

const time = fc.integer({ min: 0, max: 20_000 });
const read = fc.record({ askedAtMs: time, lastsMs: time, downloadAtMs: fc.option(time, { nil: Infinity, freq: 2 }) });

test('runs background reads one at a time, and never makes a download wait for them', async () => {
  await fc.assert(
    fc.property(fc.array(read, { maxLength: 8 }), async (reads) => {
      const clock = createVirtualClock();
      const startMs = clock.now();
      const now = (): number => clock.now() - startMs;
      const queue = createReadQueue(clock);
      const { signal } = new AbortController();
      let background = 0;
      let mostBackgroundReads = 0;
      const delays = reads.map(async ({ askedAtMs, lastsMs, downloadAtMs }) => {
        const hasDownload = (): boolean => now() >= downloadAtMs;
        const run = async (): Promise<number> => {
          const delayMs = now() - Math.max(askedAtMs, downloadAtMs);
          const count = hasDownload() ? 0 : 1;
          background += count;
          mostBackgroundReads = Math.max(mostBackgroundReads, background);
          await clock.sleep(lastsMs);
          background -= count;
          return delayMs;
        };
        await clock.sleep(askedAtMs);
        return await queue(run, { kind: 'glance', hasDownload, signal });
      });
      await clock.advance(200_000);
      for (const delayMs of await Promise.all(delays)) expect(delayMs).toBeLessThanOrEqual(200);
      expect(mostBackgroundReads).toBeLessThanOrEqual(1);
    }),
    { numRuns: 30 },
  );
});
