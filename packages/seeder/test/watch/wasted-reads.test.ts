// A read that cannot succeed must not be repeated, and its cause must remain visible.
import type { ImageKey, PeerId } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { afterFailure } from '../../src/image-stage.ts';
import type { WatchedImage } from '../../src/watch-state.ts';
import { idle, startGlanceSeeder } from './watching-seeder.ts';

const IMAGE_BYTES = 256 * 1024;
const HOUR_MS = 3_600_000;
const PUBLIC = { visibility: 'public', owner: 'admin' };
const BYTES = createSeededRandom(1).bytes(IMAGE_BYTES);

/** Starts a seeder whose store has no range support, and ends every response after this fraction of the image. */
async function start(fraction: number, settings: Parameters<typeof startGlanceSeeder>[0] = () => ({})) {
  const seeder = await startGlanceSeeder(settings);
  const { glance, watcher, clock, ask } = seeder;
  Object.assign(glance.link, { hasRanges: false, breaksAfter: Array(99).fill(Math.floor(fraction * IMAGE_BYTES)) });
  return {
    ...seeder,
    /** Lists Glance once an hour. */
    run: async (hours: number): Promise<void> => {
      for (let hour = 0; hour < hours; hour += 1) {
        await watcher.pollNow();
        await idle(watcher);
        await clock.advance(HOUR_MS);
        await idle(watcher);
      }
    },
    /** Polls like a download, and resolves to the seeder's final response. */
    wait: async (key: ImageKey) => {
      for (let seconds = 0; seconds < 60; seconds += 1) {
        const answer = await ask({ kind: 'await', key });
        if (answer.state !== 'working') return answer;
        await idle(watcher);
        await clock.advance(1000);
      }
      throw new Error('the seeder keeps the host waiting');
    },
  };
}

test.for(
  [0.01, 0.4, 0.99].flatMap((fraction) => [PUBLIC, { image_type: 'snapshot' }].map((fields) => ({ fraction, fields }))),
)(
  'stops after two background reads that end at $fraction of the image, and reports why ($fields)',
  async ({ fraction, fields }) => {
    const { glance, watcher, run } = await start(fraction);
    const { ref } = glance.add(BYTES, fields);
    await run(24);
    expect(glance.use.opened).toHaveLength(2);
    expect(watcher.table.find(ref)).toMatchObject({
      stage: 'skipped',
      problem: 'read-failed',
      reason: expect.stringMatching(/interrupted after .* of 256.* KiB, and the store cannot resume it/),
    });
  },
);

test('reads an image that does not match its hash only twice', async () => {
  const { glance, watcher, run } = await start(1);
  glance.link.isCorrupt = true;
  const { ref } = glance.add(BYTES, PUBLIC);
  await run(24);
  expect(glance.link.sentBytes).toBe(2 * IMAGE_BYTES);
  expect(watcher.table.find(ref)).toMatchObject({ problem: 'read-failed', reason: expect.stringContaining('hash') });
});

test.for(['download', 'operator'])('reads an abandoned image again at the request of a %s', async (who) => {
  const { glance, watcher, run, wait } = await start(0.4);
  const key = glance.add(BYTES, PUBLIC);
  await run(2);
  glance.link.breaksAfter = [];
  if (who === 'download') await wait(key);
  else await watcher.pollNow({ retriesFailed: true });
  await idle(watcher);
  expect(watcher.table.find(key.ref)).toMatchObject({ stage: 'seeded', problem: undefined });
});

test.for([0.1, 0.4, 0.99])(
  'reads less than two copies for any number of downloads if responses end at %d of the image',
  async (fraction) => {
    const { glance, clock, wait } = await start(fraction);
    const key = glance.add(BYTES, PUBLIC);
    for (let download = 0; download < 20; download += 1) {
      expect(await wait(key)).toMatchObject({ state: 'refused', reason: expect.stringContaining('interrupted') });
      await clock.advance(60_000);
    }
    expect(glance.link.sentBytes).toBeLessThan(2 * IMAGE_BYTES);
  },
);

test('doubles the delay between further reads for downloads, and recovers without an operator', async () => {
  const { glance, run, wait } = await start(0.9);
  const key = glance.add(BYTES, PUBLIC);
  for (let hour = 0; hour < 24; hour += 1) {
    await wait(key);
    await run(1);
  }
  expect(glance.use.opened).toHaveLength(2 + 4); // after 1, 3, 7 and 15 hours
  glance.link.breaksAfter = [];
  await run(8);
  expect(await wait(key)).toMatchObject({ state: 'signed' });
});

test.for([
  { failure: { isCausedByImage: false }, delayMs: 60_000 },
  { failure: { isCausedByImage: false, lostResponses: 1 }, delayMs: HOUR_MS },
  { failure: { isCausedByImage: true }, delayMs: HOUR_MS },
])('refuses waiting hosts for $delayMs ms after two reads fail late with $failure', ({ failure, delayMs }) => {
  const fail = (image: WatchedImage): WatchedImage =>
    afterFailure(image, image, { ...failure, message: 'failed', readBytes: 0.9 * IMAGE_BYTES, wallMs: 0 });
  const image = { imageBytes: IMAGE_BYTES, attempts: 0, isAwaited: true } as WatchedImage;
  expect(fail(fail(image))).toMatchObject({ stage: 'skipped', retryAtMs: delayMs });
});

test('does not repeat the failed background reads of another seeder, and adopts the image once that seeder has it', async () => {
  const [self, other] = ['seeder', 'other'] as [PeerId, PeerId];
  const first = await start(0.4, () => ({
    swarm: { seedersFor: () => [self, other], askSeeder: (_, request) => second.ask(request) },
  }));
  const second: Awaited<ReturnType<typeof start>> = await start(0.4, () => ({
    swarm: { seedersFor: () => [other, self], askSeeder: (_, request) => first.ask(request) },
  }));
  const key = first.glance.add(BYTES, PUBLIC);
  second.glance.add(BYTES, PUBLIC);
  await first.run(2);
  await second.run(2);
  expect(second.glance.use.opened).toEqual([]);
  expect(second.watcher.table.find(key.ref)).toMatchObject({ stage: 'skipped', problem: 'read-failed' });

  for (const { glance } of [first, second]) glance.link.breaksAfter = [];
  await first.wait(key);
  await expect.poll(() => second.watcher.table.find(key.ref)?.stage).toBe('seeded');
});
