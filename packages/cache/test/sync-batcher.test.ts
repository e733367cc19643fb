import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createSyncBatcher } from '../src/sync-batcher.ts';
import type { SyncBatcher } from '../src/sync-batcher.ts';

const options = { syncBytes: 100, syncDelayMs: 500, busyBytes: 20, maxSyncDelayMs: 2000, maxUnsyncedBytes: 300 };

interface Flush {
  resolve(lost?: Error): void;
  reject(error: Error): void;
}

/** Creates a batcher whose flushes complete only when the test resolves or rejects them. */
function setUp(): { batcher: SyncBatcher; clock: ReturnType<typeof createVirtualClock>; flushes: Flush[] } {
  const clock = createVirtualClock();
  const flushes: Flush[] = [];
  const flush = (): Promise<Error | undefined> => new Promise((resolve, reject) => flushes.push({ resolve, reject }));
  return { batcher: createSyncBatcher({ clock, logger: silentLogger, flush }, options), clock, flushes };
}

test('does not flush if nothing was written', async () => {
  const { batcher, clock, flushes } = setUp();
  await clock.advance(10_000);
  await batcher.sync();
  await batcher.close();
  expect(flushes).toHaveLength(0);
});

test('flushes small writes syncDelayMs after the first write', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(10);
  await clock.advance(400);
  batcher.noteWritten(10);
  expect(flushes).toHaveLength(0);
  await clock.advance(100);
  expect(flushes).toHaveLength(1);
  flushes[0]?.resolve();
  await clock.advance(10_000);
  expect(flushes).toHaveLength(1);
  expect(batcher.unsyncedBytes).toBe(0);
});

test('postpones the flush under heavy write load until the load drops', async () => {
  const { batcher, clock, flushes } = setUp();
  for (const bytes of [25, 25, 5]) {
    batcher.noteWritten(bytes);
    expect(flushes).toHaveLength(0);
    await clock.advance(500);
  }
  expect(flushes).toHaveLength(1);
});

test('flushes after maxSyncDelayMs under continuous heavy write load', async () => {
  const { batcher, clock, flushes } = setUp();
  for (let i = 0; i < 4; i += 1) {
    expect(flushes).toHaveLength(0);
    batcher.noteWritten(21);
    await clock.advance(500);
  }
  expect(flushes).toHaveLength(1);
});

test('flushes immediately at syncBytes, and leaves writes made during the flush for the next one', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(60);
  batcher.noteWritten(60);
  batcher.noteWritten(60);
  await clock.advance(0);
  expect(flushes).toHaveLength(1);
  batcher.noteWritten(5);
  flushes[0]?.resolve();
  await clock.advance(0);
  expect(batcher.unsyncedBytes).toBe(5);
  await clock.advance(500);
  expect(flushes).toHaveLength(2);
});

test('sync covers all earlier writes, even if a flush is already in progress', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(200);
  await clock.advance(0);
  batcher.noteWritten(7);
  let isSynced = false;
  const synced = batcher.sync().then(() => (isSynced = true));
  flushes[0]?.resolve();
  await clock.advance(0);
  expect(isSynced).toBe(false);
  expect(flushes).toHaveLength(2);
  flushes[1]?.resolve();
  await synced;
});

test('blocks writers while too much data is unsynced, and resumes them after a flush', async () => {
  const { batcher, clock, flushes } = setUp();
  await batcher.awaitSpace();
  batcher.noteWritten(301);
  let hasSpace = false;
  const space = batcher.awaitSpace().then(() => (hasSpace = true));
  await clock.advance(0);
  expect(hasSpace).toBe(false);
  flushes[0]?.resolve();
  await space;
  await batcher.awaitSpace();
});

test('a blocked writer rejects with the abort reason of its signal', async () => {
  const { batcher, clock } = setUp();
  batcher.noteWritten(301);
  const controller = new AbortController();
  const reason = new Error('canceled');
  const space = batcher.awaitSpace(controller.signal);
  await clock.advance(0);
  controller.abort(reason);
  await expect(space).rejects.toBe(reason);
});

test('retries a failed background flush, and sync succeeds if the retry succeeded', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(10);
  await clock.advance(500);
  flushes[0]?.reject(new Error('no space'));
  await clock.advance(4999);
  expect(flushes).toHaveLength(1);
  await clock.advance(1);
  expect(flushes).toHaveLength(2);
  flushes[1]?.resolve();
  await clock.advance(0);
  await batcher.sync();
});

test('reports data lost by a background flush exactly once, on the next sync', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(10);
  await clock.advance(500);
  const lost = new Error('the disk failed');
  flushes[0]?.resolve(lost);
  await clock.advance(0);
  await expect(batcher.sync()).rejects.toBe(lost);
  await batcher.sync();
});

test('`exclusively` waits for a flush in progress', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(200);
  await clock.advance(0);
  const order: string[] = [];
  const change = batcher.exclusively(async () => void order.push('change'));
  await clock.advance(0);
  order.push('flushed');
  flushes[0]?.resolve();
  await change;
  expect(order).toEqual(['flushed', 'change']);
});

test('close flushes the remaining data and leaves no timer pending', async () => {
  const { batcher, clock, flushes } = setUp();
  batcher.noteWritten(10);
  const closing = batcher.close();
  await clock.advance(0);
  expect(flushes).toHaveLength(1);
  flushes[0]?.resolve();
  await closing;
  await clock.advance(10_000);
  expect(flushes).toHaveLength(1);
  expect(clock.pending).toBe(0);
});

test('flushes awaited data incrementally, every busyBytes, while it is being written', async () => {
  const { batcher, clock, flushes } = setUp();
  const counts: number[] = [];
  for (let i = 0; i < 4; i += 1) {
    batcher.noteWritten(options.busyBytes / 2, true);
    flushes.at(-1)?.resolve();
    await clock.advance(0);
    counts.push(flushes.length);
  }
  expect(counts).toEqual([0, 1, 1, 2]);
});
