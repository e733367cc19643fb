import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createHeapGrowth } from '../../src/node/heap-growth.ts';

function create(execArgv = ['--max-semi-space-size=1', '--optimize-for-size']) {
  const clock = createVirtualClock();
  const flags: string[] = [];
  const growHeap = createHeapGrowth({ clock }, { execArgv, setFlags: (flag) => flags.push(flag) });
  return {
    clock,
    piece: growHeap,
    /** Returns the V8 flags that were set since the last call. */
    take: () => flags.splice(0),
  };
}

const busy = ['--no-optimize-for-size', '--heap-growing-percent=200'];
const idle = ['--optimize-for-size', '--heap-growing-percent=0'];

test('allows heap growth from the first piece until ten seconds after the last', async () => {
  const { clock, piece, take } = create();
  piece();
  await clock.advance(9000);
  piece();
  await clock.advance(9999);
  expect(take()).toEqual(busy);
  await clock.advance(1);
  expect(take()).toEqual(idle);
  piece();
  expect(take()).toEqual(busy);
});

test('restores the default heap flags in a process that was started with them', async () => {
  const { clock, piece, take } = create([]);
  piece();
  await clock.advance(10_000);
  expect(take()).toEqual([...busy, '--heap-growing-percent=0']);
});
