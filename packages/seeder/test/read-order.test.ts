import { dedupScope, imageRef, publicScope, type ImageRef } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { compareArrivals, compareTurns, followsBase, mayStart, shareOwnerOf, urgencyOf } from '../src/fair-share.ts';
import { createWatchTable, emptyState, selectAll, type WatchedImage } from '../src/index.ts';
import { ReadOrder } from '../src/read-order.ts';
import { listedImage } from './support.ts';

const ref = fc.nat(11).map((i) => imageRef(`image-${i}`));
const queuedImage = fc
  .record({
    ref,
    baseImage: fc.option(ref, { nil: undefined, freq: 2 }),
    owner: fc.constantFrom('red', 'green', 'blue'),
    visibility: fc.constantFrom('public', 'community', 'private'),
    dedupScope: fc.constantFrom(publicScope, dedupScope('project:red')),
    isAwaited: fc.boolean(),
    isRequested: fc.boolean(),
    notBeforeMs: fc.constantFrom(0, 0, 20_000),
    attempts: fc.nat(2),
    priority: fc.nat(1),
    queuedAtMs: fc.nat(2),
    imageBytes: fc.nat(2),
  })
  .map((fields) => ({ ...fields, stage: 'queued' }) as WatchedImage);

test('selects the same image as a scan of the whole queue', async () => {
  const step = fc.record({
    put: fc.array(queuedImage, { maxLength: 3 }),
    removed: ref,
    busy: fc.array(ref, { maxLength: 3 }).map((refs) => new Set(refs)),
    offered: ref,
    maxConcurrent: fc.integer({ min: 1, max: 3 }),
    isOnlyUrgent: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 50, size: 'max' }), (steps) => {
      const order = new ReadOrder();
      const queued = new Map<ImageRef, WatchedImage>();
      const lastTurn = new Map<string | undefined, number>();
      for (const [turn, { put, removed, offered, ...slots }] of steps.entries()) {
        const wallMs = 1000 * turn;
        for (const image of put) order.set(image.ref, queued.set(image.ref, image).get(image.ref));
        queued.delete(removed);
        order.set(removed, undefined);
        const reading = [...slots.busy].flatMap((one) => queued.get(one) ?? []);
        const running = new Map(Array.from(Map.groupBy(reading, shareOwnerOf), ([key, all]) => [key, all.length]));
        const [expected] = [...queued.values()]
          .filter((image) => !slots.busy.has(image.ref) && image.ref !== offered && image.notBeforeMs <= wallMs)
          .filter((image) => !followsBase(image, image.baseImage && queued.get(image.baseImage)))
          .filter(
            (image) => (urgencyOf(image) > 0 || !slots.isOnlyUrgent) && mayStart(image, reading, slots.maxConcurrent),
          )
          .sort((a, b) => compareTurns(a, b, { running, lastTurn }) || compareArrivals(a, b));
        expect(order.next(wallMs, { ...slots, expectsOffer: (image) => image.ref === offered })).toBe(expected);
        if (expected) lastTurn.set(shareOwnerOf(expected), turn + 1);
      }
    }),
  );
});

/** Returns how many fields of queued images are read, on average, to take one of them from a queue of this length. */
function measureStep(count: number, projects: number, isHeldBack: (index: number) => Partial<WatchedImage>): number {
  const table = createWatchTable(emptyState, selectAll);
  const listed = Array.from({ length: count }, (_, i) =>
    listedImage(`${i}`, { owner: `${i % projects}`, visibility: 'community' }),
  );
  table.list([listedImage('base'), ...listed], { isWhole: true, wallMs: 0 });
  let reads = 0;
  const counted = (image: WatchedImage, index: number): WatchedImage =>
    new Proxy(
      { ...image, ...(index === 0 ? { notBeforeMs: 1 } : isHeldBack(index)) },
      {
        get(target, key) {
          reads += 1;
          return target[key as keyof WatchedImage];
        },
      },
    );
  const queue = createWatchTable({ ...emptyState, images: table.images().map(counted) }, selectAll);
  reads = 0;
  let taken = 0;
  for (let image = queue.next(0, { busy: new Set() }); image; image = queue.next(0, { busy: new Set() })) {
    queue.next(0, { busy: new Set([image.ref]) });
    queue.postponed(image.ref, { reason: 'the cache is full', missingBytes: 1, wallMs: 0 });
    taken += 1;
  }
  expect(taken).toBeGreaterThanOrEqual(count / 2);
  return reads / taken;
}

test.for([
  { what: 'one project', projects: 1, heldBack: {} },
  { what: 'a project per image', projects: Infinity, heldBack: {} },
  { what: 'delayed images', projects: 7, heldBack: { notBeforeMs: 1 } },
  { what: 'images that wait for their base image', projects: 7, heldBack: { baseImage: imageRef('base') } },
])('takes an image from a long queue with $what without scanning it', ({ projects, heldBack }) => {
  const [short, long] = [100, 2000].map((count) => measureStep(count, projects, (i) => (i % 2 ? heldBack : {})));
  expect(long).toBeLessThan(2 * (short ?? 0));
});
