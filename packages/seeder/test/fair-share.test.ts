import { createSeededRandom } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { urgencyOf } from '../src/fair-share.ts';
import { createWatchTable, defaultPolicy, emptyState, selectAll } from '../src/index.ts';
import type { ListedImage, WatchTable, WatchedImage } from '../src/index.ts';
import { IDLE, listedImage } from './support.ts';

const imagesOf = (owner: string, count: number, facts: Partial<ListedImage> = {}): ListedImage[] =>
  Array.from({ length: count }, (_, i) =>
    listedImage(`${owner}-${i}-shelved`, { owner, visibility: 'private', ...facts }),
  );

function tableOf(images: readonly ListedImage[], policy = defaultPolicy(30 * 86_400_000)): WatchTable {
  const table = createWatchTable(emptyState, policy);
  table.list(images, { isWhole: true, wallMs: 0 });
  return table;
}

test('skips empty images, and reads operator images before community images', () => {
  const community = listedImage('tool', { visibility: 'community', imageBytes: 1 });
  const table = tableOf([listedImage('volume', { imageBytes: 0 }), community, listedImage('linux')]);
  expect(table.counts()).toEqual({ queued: 2, seeded: 0, skipped: 1 });
  expect(table.next(0, IDLE)?.name).toBe('linux');
});

/** Simulates a seeder working through the table's queue. */
function queueOf(table: WatchTable, maxConcurrent: number) {
  const reading: WatchedImage[] = [];
  return {
    reading,
    /** Starts every read that is eligible to start. */
    fill: (): void => {
      const next = () => table.next(0, { busy: new Set(reading.map(({ ref }) => ref)), maxConcurrent });
      for (let image = next(); image; image = next()) reading.push(image);
    },
    finish: (choice: number): void => {
      for (const image of reading.splice(choice % Math.max(1, reading.length), 1)) table.seeded(image, 0);
    },
  };
}

test('reads unrequested images one at a time, and never delays a download for them or for offers', async () => {
  const owner = fc.oneof(fc.constant('operator'), fc.nat(11).map(String), fc.nat(11).map(String));
  const request = fc.constantFrom('await', 'offer', undefined);
  const step = fc.record({ owner, request, finished: fc.option(fc.nat(), { freq: 2 }) });
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 16 }),
      fc.array(step, { maxLength: 50, size: 'max' }),
      (maxConcurrent, steps) => {
        const table = tableOf([]);
        const { reading, fill, finish } = queueOf(table, maxConcurrent);
        for (const [i, { owner, request, finished }] of steps.entries()) {
          const image = listedImage(`${i}-shelved`, { owner, visibility: owner === 'operator' ? 'public' : 'private' });
          table.list([image], { isWhole: false, wallMs: 0 });
          if (request) table.request(image.ref, request);
          if (finished !== null) finish(finished);
          fill();
          const count = (which: (one: WatchedImage) => boolean | undefined) => ({
            queued: [...table.queued.values()].filter(which).length,
            read: reading.filter(which).length,
          });
          const unrequested = count((one) => urgencyOf(one) === 0);
          expect(unrequested.read).toBe(Math.min(1, unrequested.queued));
          for (const { read, queued } of [
            count((one) => one.isAwaited),
            count((one) => one.isAwaited && one.owner === 'operator'),
          ])
            expect(read).toBeGreaterThanOrEqual(Math.min(maxConcurrent, queued));
          // Offers, tenant downloads and operator image downloads each have their own limit.
          expect(reading.length).toBeLessThanOrEqual(3 * maxConcurrent + 1);
        }
      },
    ),
  );
});

test('serves projects round-robin, regardless of how many images each has or when they were queued', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 1, max: 8 }), { minLength: 2, maxLength: 5 }), (counts) => {
      const table = tableOf([]);
      for (const [i, count] of counts.entries()) table.list(imagesOf(`${i}`, count), { isWhole: false, wallMs: i });
      const served = counts.map(() => 0);
      for (let image = table.next(0, IDLE); image; image = table.next(0, IDLE)) {
        const project = Number(image.owner);
        const ofWaiting = served.filter((count, i) => count < (counts[i] ?? 0));
        expect(served[project]).toBe(Math.min(...ofWaiting));
        served[project] = Math.min(...ofWaiting) + 1;
        table.seeded(image, 0);
      }
      expect(served).toEqual(counts);
    }),
  );
});

test('queues a repeatedly failing image behind all others, regardless of its priority', () => {
  const table = tableOf([listedImage('broken'), ...imagesOf('modest', 1)]);
  const why = { message: 'stalled', isCausedByImage: false, wallMs: 0 };
  for (let i = 0; i < 2; i++) table.failed(table.next(1e9, IDLE) as WatchedImage, why);
  expect(table.next(1e9, IDLE)?.owner).toBe('modest');
});

test.for(Array.from({ length: 30 }, (_, seed) => seed))(
  'shares a full cache fairly among projects and stops rereading images (seed %i)',
  (seed) => {
    const sizes = createSeededRandom(seed).bytes(200);
    const sized = (images: readonly ListedImage[], at: number): ListedImage[] =>
      images.map((image, i) => ({ ...image, imageBytes: 1 + (sizes[at + i] ?? 0) }));
    const greedy = sized([...imagesOf('greedy', 80), ...imagesOf('greedier', 80)], 0);
    const others = sized([...imagesOf('modest', 3), ...imagesOf('operator', 3, { visibility: 'public' })], 160);
    const tooLarge = listedImage('too-large', { imageBytes: 9000 });
    const table = createWatchTable(emptyState, selectAll);
    /** Simulates one poll and its reads with a 5,000-byte cache. Returns the number of reads. */
    const poll = (images: readonly ListedImage[]): number => {
      table.list(images, { isWhole: true, wallMs: 0 });
      let reads = 0;
      for (let image = table.next(0, IDLE); image; image = table.next(0, IDLE)) {
        const protectedBytes = table
          .images()
          .reduce((sum, each) => sum + (each.stage === 'seeded' ? each.imageBytes : 0), 0);
        const missingBytes = protectedBytes + image.imageBytes - 5000;
        if (missingBytes > 0)
          for (const ref of table.postponed(image.ref, { reason: 'full', missingBytes, wallMs: 0 })) table.lost(ref, 0);
        else {
          table.seeded(image, 0);
          reads += 1;
        }
      }
      return reads;
    };
    poll(greedy);
    const reads = Array.from({ length: 8 }, () => poll([...greedy, ...others, tooLarge]));
    expect(others.map(({ ref }) => table.find(ref)?.stage)).toEqual(others.map(() => 'seeded'));
    expect(reads.at(-1)).toBe(0);
  },
);
