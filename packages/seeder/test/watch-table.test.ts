import { dedupScope } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import {
  createWatchTable,
  decodeWatchState,
  decodeWatchStateInParts,
  defaultPolicy,
  emptyState,
  encodeWatchState,
  selectAll,
} from '../src/index.ts';
import type { ListedImage, WatchTable, WatchState } from '../src/index.ts';
import { IDLE, listedImage } from './support.ts';

const tableOf = (state: WatchState = emptyState): WatchTable => createWatchTable(state, selectAll);
const textOf = (table: WatchTable): string => Buffer.concat([...encodeWatchState(table.state())]).toString();
const many = (count: number): ListedImage[] => Array.from({ length: count }, (_, i) => listedImage(`image-${i}`));

/** Marks every eligible image as read, and returns their IDs in order. */
function readAll(table: WatchTable, wallMs = 0): string[] {
  const read: string[] = [];
  for (let image = table.next(wallMs, IDLE); image; image = table.next(wallMs, IDLE)) {
    read.push(image.ref);
    table.seeded(image, wallMs);
  }
  return read;
}

describe('watch table', () => {
  test.for([0, 10_000, 86_400_000])(
    'retries an image within a minute if it is deferred to another seeder after %i ms in the queue',
    (atMs) => {
      const table = tableOf();
      const image = listedImage('a');
      table.list([image], { isWhole: true, wallMs: 0 });
      table.deferred(image.ref, atMs);
      expect(readAll(table, atMs)).toEqual([]);
      expect(readAll(table, atMs + 60_000)).toEqual([image.ref]);
    },
  );

  test('reads only the changed images after a second listing', () => {
    const table = tableOf();
    const images = many(200);
    table.list(images, { isWhole: true, wallMs: 0 });
    expect(readAll(table)).toHaveLength(200);
    const [first, second, third, , , ...others] = images;
    if (!first || !second || !third) throw new Error('expected at least three images');
    const outcome = table.list(
      [
        { ...first, content: 'sha512=other' },
        { ...second, dedupScope: dedupScope('project:alpha'), visibility: 'private' },
        { ...third, tags: ['new'], updatedAtMs: 2000 },
        ...others,
      ],
      { isWhole: true, wallMs: 1 },
    );
    expect(outcome.absent.map(({ ref }) => ref)).toEqual(['image-3', 'image-4']);
    expect(outcome).toMatchObject({ listed: 198, added: 0, changed: 2, suspended: undefined });
    expect(readAll(table).sort()).toEqual(['image-0', 'image-1']);
  });

  test('never drops images after an incremental listing', () => {
    const table = tableOf();
    table.list(many(20), { isWhole: true, wallMs: 0 });
    readAll(table);
    const outcome = table.list([listedImage('new', { updatedAtMs: 5000 })], { isWhole: false, wallMs: 1 });
    expect(outcome).toMatchObject({ added: 1, absent: [], suspended: undefined });
    expect(table.state().markMs).toBe(5000);
    expect(table.counts()).toEqual({ queued: 1, seeded: 20, skipped: 0 });
  });

  test.each([
    ['no images', 20, () => [], 'the image list is empty'],
    ['far fewer images', 100, (all: ListedImage[]) => all.slice(0, 79), 'more than 20%'],
  ])('suspends deletions until they are confirmed if a listing contains %s', (_, count, left, reason) => {
    const table = tableOf();
    const all = many(count);
    table.list(all, { isWhole: true, wallMs: 0 });
    readAll(table);
    const listed = left(all);
    const outcome = table.list(listed, { isWhole: true, wallMs: 1 });
    expect(outcome.suspended?.reason).toContain(reason);
    const confirmed = table.list(listed, { isWhole: true, wallMs: 2, areDeletionsConfirmed: true });
    expect(confirmed.suspended).toBeUndefined();
    expect(confirmed.absent).toHaveLength(count - listed.length);
  });

  test('reports the deletion of the last remaining images in Glance, even if they were never read', () => {
    const hash = { algorithm: 'sha512', value: 'ab' } as const;
    const table = tableOf();
    table.list([listedImage('last', { hash }), listedImage('queued', { status: 'queued' })], {
      isWhole: true,
      wallMs: 0,
    });
    const outcome = table.list([], { isWhole: true, wallMs: 1 });
    expect(outcome.absent).toMatchObject([{ ref: 'last', hash }]);
    expect(decodeWatchState(textOf(table)).images).toMatchObject([{ ref: 'last', hash }]);
  });

  test('suspects lost permissions if all private images disappear while the public ones remain', () => {
    const table = tableOf();
    const own = ['a', 'b', 'c', 'd'].map((name) => listedImage(name, { visibility: 'private' }));
    table.list([...many(100), ...own], { isWhole: true, wallMs: 0 });
    readAll(table);
    expect(table.list(many(100), { isWhole: true, wallMs: 1 }).suspended?.reason).toContain('lost its role');
    expect(table.list([...many(100), ...own.slice(1)], { isWhole: true, wallMs: 2 }).absent).toHaveLength(1);
  });

  test('keeps reporting a deleted image until it is dropped', () => {
    const table = tableOf();
    table.list(many(3), { isWhole: true, wallMs: 0 });
    readAll(table);
    const twice = [1, 2].map((wallMs) => table.list(many(2), { isWhole: true, wallMs }).absent.map(({ ref }) => ref));
    expect(twice).toEqual([['image-2'], ['image-2']]);
    for (const image of table.list(many(2), { isWhole: true, wallMs: 3 }).absent) table.dropped(image.ref);
    expect(table.list(many(2), { isWhole: true, wallMs: 4 }).absent).toEqual([]);
  });

  test('rereads an image that changed while it was being read', () => {
    const table = tableOf();
    table.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    const reading = table.next(0, IDLE);
    table.list([listedImage('a', { content: 'sha512=other' })], { isWhole: true, wallMs: 1 });
    if (reading) table.seeded(reading, 2);
    expect(table.next(3, IDLE)?.content).toBe('sha512=other');
  });

  test('retries a failed read with backoff, then skips the image until it changes or an operator retries it', () => {
    const table = tableOf();
    table.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    let wallMs = 0;
    const waits: number[] = [];
    for (let image = table.next(wallMs, IDLE); image; image = table.next(wallMs, IDLE)) {
      table.failed(image, { message: 'hash mismatch', isCausedByImage: true, wallMs });
      const dueAtMs = table.dueAtMs();
      if (dueAtMs === undefined) break;
      expect(table.next(dueAtMs - 1, IDLE)).toBeUndefined();
      waits.push(dueAtMs - wallMs);
      wallMs = dueAtMs;
    }
    expect(waits).toEqual([10, 20, 40, 80, 160, 320, 640].map((s) => s * 1000));
    table.list([listedImage('a')], { isWhole: true, wallMs });
    expect(table.images()[0]).toMatchObject({
      stage: 'skipped',
      reason: 'gave up after repeated read failures: hash mismatch',
    });
    expect(table.retryFailed(wallMs)).toBe(1);
    expect(table.next(wallMs, IDLE)?.ref).toBe('a');
  });

  test('keeps an image queued through a long outage of the Glance store', () => {
    const table = tableOf();
    table.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    for (let i = 0; i < 100; i += 1) {
      const image = table.next(i * 3_600_000, IDLE);
      if (image) table.failed(image, { message: '503', isCausedByImage: false, wallMs: i * 3_600_000 });
    }
    expect(table.counts().queued).toBe(1);
  });

  test('orders reads by priority, then by arrival time, then smallest first', () => {
    const table = createWatchTable(emptyState, defaultPolicy(30 * 86_400_000));
    table.list([listedImage('late-public')], { isWhole: false, wallMs: 5 });
    table.list([listedImage('vm-shelved', { visibility: 'private' })], { isWhole: false, wallMs: 1 });
    table.list([listedImage('large', { imageBytes: 9 }), listedImage('small', { imageBytes: 1 })], {
      isWhole: false,
      wallMs: 3,
    });
    expect(readAll(table, 10)).toEqual(['small', 'large', 'late-public', 'vm-shelved']);
  });

  test('resumes from where it left off after its state is saved and reloaded', () => {
    const table = tableOf();
    table.list(many(10), { isWhole: true, wallMs: 0 });
    for (let i = 0; i < 4; i += 1) {
      const image = table.next(0, IDLE);
      if (image) table.seeded(image, 1);
    }
    const again = tableOf(decodeWatchState(textOf(table)));
    expect(again.state()).toEqual(table.state());
    expect(readAll(again)).toHaveLength(6);
  });

  test('reloads a long list in parts, whatever text the names contain', async () => {
    const table = tableOf();
    const images = many(5000).map((image, i) => ({
      ...image,
      name: ['},{', '},{"ref":', '},{"name":"[', '\\'][i % 4] ?? '',
    }));
    table.list(images, { isWhole: true, wallMs: 0 });
    expect(textOf(table).length).toBeGreaterThan(2 ** 20);
    expect(await decodeWatchStateInParts(textOf(table))).toEqual(table.state());
  });

  test.each(['', '{}', '{"version":2,"images":[]}', '{"version":1,"images":[{"ref":"a"}]}'])(
    'rejects a state file containing %j',
    (text) => expect(() => decodeWatchState(text)).toThrow('cannot read the saved image list'),
  );
});
