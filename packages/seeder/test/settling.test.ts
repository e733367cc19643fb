import { expect, test } from 'vitest';
import { createWatchTable, emptyState, selectAll } from '../src/index.ts';
import { IDLE, listedImage } from './support.ts';

const SECOND = 1000;
const START = 1_800_000_000_000;

/**
 * Simulates listing a directory every two seconds while a single file is written at the given times, in seconds.
 * Returns the time at which each version was read. The directory starts out empty unless the file's first write
 * precedes the first listing.
 */
function readsOf(writtenAt: readonly number[], untilS: number): { readonly reads: number[]; readonly reason: string } {
  const table = createWatchTable(emptyState, selectAll);
  const reads: number[] = [];
  for (let nowS = 0; nowS <= untilS; nowS += 2) {
    const lastS = writtenAt.findLast((at) => at <= nowS);
    const wallMs = START + nowS * SECOND;
    const file = { content: `v${lastS}`, writtenAtMs: START + (lastS ?? 0) * SECOND };
    table.list(lastS === undefined ? [] : [listedImage('a', file)], { isWhole: true, wallMs });
    const due = table.next(wallMs, IDLE);
    if (!due) continue;
    reads.push(nowS);
    table.seeded(due, wallMs);
  }
  return { reads, reason: table.images()[0]?.reason ?? '' };
}

test('immediately reads a file with an old modification time, such as an existing or moved file', () => {
  expect(readsOf([-3600], 60).reads).toEqual([0]);
});

test('does not read a partial file while its copy is paused, and reads the complete file soon afterward', () => {
  expect(readsOf([1, 17], 60).reads).toEqual([22]);
});

test('tolerates longer pauses the longer a file has been copying', () => {
  const copying = Array.from({ length: 200 }, (_, i) => 1 + 2 * i); // until 399 s
  const { reads } = readsOf([...copying, 480], 1000);
  expect(reads).toHaveLength(1);
  expect(reads[0]).toBeGreaterThan(480);
});

test('avoids repeatedly reading the disk of a running VM, and reports the reason', () => {
  const hours = 3 * 3600;
  const { reads, reason } = readsOf(
    Array.from({ length: hours / 30 }, (_, i) => 1 + 30 * i),
    hours,
  );
  expect(reads.length).toBeLessThan(5);
  expect(reason).toContain('disk of a running VM');
});

test('schedules the next listing early, for when a file may be complete', () => {
  const table = createWatchTable(emptyState, selectAll);
  const list = (wallMs: number): number | undefined => {
    table.list([listedImage('a', { writtenAtMs: START })], { isWhole: true, wallMs });
    return table.listAgainAtMs();
  };
  expect(list(START + SECOND)).toBe(START + 5 * SECOND);
  expect(list(START + 5 * SECOND)).toBeUndefined();
  expect(table.next(START + 5 * SECOND, IDLE)).toMatchObject({ ref: 'a' });
});

test('reads a file whose modification time is in the future', () => {
  const table = createWatchTable(emptyState, selectAll);
  const file = listedImage('a', { writtenAtMs: START + 86_400 * SECOND });
  for (const wallMs of [START, START + 6 * SECOND]) table.list([file], { isWhole: true, wallMs });
  expect(table.next(START + 6 * SECOND, IDLE)).toMatchObject({ ref: 'a' });
});

test('skips a temporarily unreadable file with a reason, instead of treating it as deleted', () => {
  const table = createWatchTable(emptyState, selectAll);
  const list = (unreadable?: string) =>
    table.list([listedImage('a', { unreadable })], { isWhole: true, wallMs: START });
  list();
  const image = table.next(START, IDLE);
  if (image) table.seeded(image, START);
  expect(list('its mode is 000').absent).toEqual([]);
  expect(table.images()).toMatchObject([{ stage: 'skipped', reason: 'its mode is 000' }]);
  list();
  expect(table.counts()).toEqual({ queued: 0, seeded: 1, skipped: 0 });
});
