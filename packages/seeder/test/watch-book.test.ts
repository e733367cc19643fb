import { domain } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import {
  createWatchBook,
  decodeWatchState,
  defaultPolicy,
  emptyState,
  encodeWatchState,
  takeAll,
} from '../src/index.ts';
import type { ListedImage, WatchBook, WatchState } from '../src/index.ts';
import { listedImage } from './support.ts';

const bookOf = (state: WatchState = emptyState): WatchBook => createWatchBook(state, takeAll);
const many = (count: number): ListedImage[] => Array.from({ length: count }, (_, i) => listedImage(`image-${i}`));

/** Reads all that is to be read. Returns what that was. */
function readAll(book: WatchBook, wallMs = 0): string[] {
  const read: string[] = [];
  for (let image = book.next(wallMs, new Set()); image; image = book.next(wallMs, new Set())) {
    read.push(image.ref);
    book.seeded(image, wallMs);
  }
  return read;
}

describe('a book of a watched store', () => {
  test('of a second list only what has changed is read', () => {
    const book = bookOf();
    const images = many(200);
    book.list(images, { isWhole: true, wallMs: 0 });
    expect(readAll(book)).toHaveLength(200);
    const [first, second, third, , , ...others] = images;
    if (!first || !second || !third) throw new Error('too few');
    const outcome = book.list(
      [
        { ...first, content: 'sha512=other' },
        { ...second, domain: domain('project:alpha'), visibility: 'private' },
        { ...third, tags: ['new'], updatedAtMs: 2000 },
        ...others,
      ],
      { isWhole: true, wallMs: 1 },
    );
    expect(outcome.gone.map(({ ref }) => ref)).toEqual(['image-3', 'image-4']);
    expect(outcome).toMatchObject({ listed: 198, added: 0, changed: 2, held: undefined });
    expect(readAll(book)).toEqual(['image-0', 'image-1']);
  });

  test('a list of changes alone drops nothing', () => {
    const book = bookOf();
    book.list(many(20), { isWhole: true, wallMs: 0 });
    readAll(book);
    const outcome = book.list([listedImage('new', { updatedAtMs: 5000 })], { isWhole: false, wallMs: 1 });
    expect(outcome).toMatchObject({ added: 1, gone: [], held: undefined });
    expect(book.state().markMs).toBe(5000);
    expect(book.counts()).toEqual({ queued: 1, seeded: 20, skipped: 0 });
  });

  test.each([
    ['nothing at all', 20, () => [], 'the list of images is empty'],
    ['far fewer', 100, (all: ListedImage[]) => all.slice(0, 79), 'more than 20 %'],
  ])('where a list has %s, what is missing is held until somebody confirms it', (_, count, left, reason) => {
    const book = bookOf();
    const all = many(count);
    book.list(all, { isWhole: true, wallMs: 0 });
    readAll(book);
    const listed = left(all);
    const outcome = book.list(listed, { isWhole: true, wallMs: 1 });
    expect(outcome.held?.reason).toContain(reason);
    const confirmed = book.list(listed, { isWhole: true, wallMs: 2, isGoneConfirmed: true });
    expect(confirmed.held).toBeUndefined();
    expect(confirmed.gone).toHaveLength(count - listed.length);
  });

  test('the last few images of a Glance may be gone, and are told also where they were never read', () => {
    const hash = { algorithm: 'sha512', value: 'ab' } as const;
    const book = bookOf();
    book.list([listedImage('last', { hash }), listedImage('queued', { status: 'queued' })], {
      isWhole: true,
      wallMs: 0,
    });
    const outcome = book.list([], { isWhole: true, wallMs: 1 });
    expect(outcome.gone).toMatchObject([{ ref: 'last', hash }]);
    expect(decodeWatchState(encodeWatchState(book.state())).images).toMatchObject([{ ref: 'last', hash }]);
  });

  test('where all images of projects are gone and the public ones are not, the rights are suspected', () => {
    const book = bookOf();
    const own = ['a', 'b', 'c', 'd'].map((name) => listedImage(name, { visibility: 'private' }));
    book.list([...many(100), ...own], { isWhole: true, wallMs: 0 });
    readAll(book);
    expect(book.list(many(100), { isWhole: true, wallMs: 1 }).held?.reason).toContain('lost its role');
    expect(book.list([...many(100), ...own.slice(1)], { isWhole: true, wallMs: 2 }).gone).toHaveLength(1);
  });

  test('a deleted image is reported until it is dropped', () => {
    const book = bookOf();
    book.list(many(3), { isWhole: true, wallMs: 0 });
    readAll(book);
    const twice = [1, 2].map((wallMs) => book.list(many(2), { isWhole: true, wallMs }).gone.map(({ ref }) => ref));
    expect(twice).toEqual([['image-2'], ['image-2']]);
    for (const image of book.list(many(2), { isWhole: true, wallMs: 3 }).gone) book.dropped(image.ref);
    expect(book.list(many(2), { isWhole: true, wallMs: 4 }).gone).toEqual([]);
  });

  test('an image that changes while it is read is read again', () => {
    const book = bookOf();
    book.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    const reading = book.next(0, new Set());
    book.list([listedImage('a', { content: 'sha512=other' })], { isWhole: true, wallMs: 1 });
    if (reading) book.seeded(reading, 2);
    expect(book.next(3, new Set())?.content).toBe('sha512=other');
  });

  test('a failed read is retried with back-off, and finally waits for a change or an operator', () => {
    const book = bookOf();
    book.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    let wallMs = 0;
    const waits: number[] = [];
    for (let image = book.next(wallMs, new Set()); image; image = book.next(wallMs, new Set())) {
      book.failed(image, { message: 'its hash is another', isItsOwn: true, wallMs });
      const dueAtMs = book.dueAtMs(new Set());
      if (dueAtMs === undefined) break;
      expect(book.next(dueAtMs - 1, new Set())).toBeUndefined();
      waits.push(dueAtMs - wallMs);
      wallMs = dueAtMs;
    }
    expect(waits).toEqual([10, 20, 40, 80, 160, 320, 640].map((s) => s * 1000));
    book.list([listedImage('a')], { isWhole: true, wallMs });
    expect(book.images()[0]).toMatchObject({ stage: 'skipped', reason: 'given up: its hash is another' });
    expect(book.retryFailed(wallMs)).toBe(1);
    expect(book.next(wallMs, new Set())?.ref).toBe('a');
  });

  test('a store that is down all night costs no image its place', () => {
    const book = bookOf();
    book.list([listedImage('a')], { isWhole: true, wallMs: 0 });
    for (let i = 0; i < 100; i += 1) {
      const image = book.next(i * 3_600_000, new Set());
      if (image) book.failed(image, { message: '503', isItsOwn: false, wallMs: i * 3_600_000 });
    }
    expect(book.counts().queued).toBe(1);
  });

  test('higher priority is read first, then what came first, then what is small', () => {
    const book = createWatchBook(emptyState, defaultPolicy);
    book.list([listedImage('late-public')], { isWhole: false, wallMs: 5 });
    book.list([listedImage('vm-shelved', { visibility: 'private' })], { isWhole: false, wallMs: 1 });
    book.list([listedImage('large', { imageBytes: 9 }), listedImage('small', { imageBytes: 1 })], {
      isWhole: false,
      wallMs: 3,
    });
    expect(readAll(book, 10)).toEqual(['small', 'large', 'late-public', 'vm-shelved']);
  });

  test('written down and read again it goes on where it was', () => {
    const book = bookOf();
    book.list(many(10), { isWhole: true, wallMs: 0 });
    for (let i = 0; i < 4; i += 1) {
      const image = book.next(0, new Set());
      if (image) book.seeded(image, 1);
    }
    const again = bookOf(decodeWatchState(encodeWatchState(book.state())));
    expect(again.state()).toEqual(book.state());
    expect(readAll(again)).toHaveLength(6);
  });

  test.each(['', '{}', '{"version":2,"images":[]}', '{"version":1,"images":[{"ref":"a"}]}'])(
    'a file that holds %j is refused',
    (text) => expect(() => decodeWatchState(text)).toThrow('cannot read the saved list of images'),
  );
});
