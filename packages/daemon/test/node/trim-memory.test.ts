import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { native } from '@quarry/runtime/linux';
import { expect, test } from 'vitest';
import { trimMemoryPeriodically } from '../../src/node/trim-memory.ts';

const BLOCK_BYTES = 32 * 2 ** 10;
const BLOCKS = 2048;

test('returns the free memory between live allocations to the system every minute', async () => {
  const { libc } = native();
  const malloc = libc.func('void *malloc(size_t)');
  const memset = libc.func('void *memset(void *, int, size_t)');
  const free = libc.func('void free(void *)');
  const clock = createVirtualClock();
  const stop = trimMemoryPeriodically({ clock, logger: silentLogger });

  for (let minute = 0; minute < 2; minute += 1) {
    const blocks = Array.from({ length: BLOCKS }, (): unknown => memset(malloc(BLOCK_BYTES), 1, BLOCK_BYTES));
    const { live = [], freed = [] } = Object.groupBy(blocks, (_, i) => (i % 16 === 15 ? 'live' : 'freed'));
    for (const block of freed) free(block);
    const residentBytes = process.memoryUsage.rss();
    await clock.advance(60_000);
    expect(residentBytes - process.memoryUsage.rss()).toBeGreaterThan((freed.length * BLOCK_BYTES) / 2);
    for (const block of live) free(block);
  }
  stop();
});
