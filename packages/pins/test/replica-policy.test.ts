// Replication uses an eighth of the link, and a very large replica yields to the others.
import type { ImageFile } from '@quarry/download';
import { bytesInRanges } from '@quarry/image';
import { createSemaphore } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createReplicaPolicy } from '../src/host/replica-policy.ts';
import { findNeeds } from '../src/host/describe-pinned.ts';
import { fetchMissing, sliceRanges, type FillPolicy } from '../src/host/fill-work.ts';
import { createWorld, imageOf, PACK_BYTES } from './pin-world.ts';

const GBIT = 1e9 / 8;
const { signal } = new AbortController();

test.for([
  { link: undefined, bytesPerSecond: 16 * 2 ** 20 },
  { link: 0.1 * GBIT, bytesPerSecond: 16 * 2 ** 20 },
  { link: 10 * GBIT, bytesPerSecond: 1.25 * GBIT },
  { link: 100 * GBIT, bytesPerSecond: 12.5 * GBIT },
])(
  'limits replication to $bytesPerSecond B/s on a $link B/s link, in five-minute turns',
  async ({ link, bytesPerSecond }) => {
    const { clock, run } = createWorld();
    const fill: ImageFile['fill'] = async (ranges = []) =>
      ({ wantedBytes: bytesInRanges(ranges), presentBytes: 0 }) as never;
    const ranges = [{ from: 0, to: 750 * bytesPerSecond }];
    const minutes: number[] = [];
    for (const turn of createReplicaPolicy(clock, link).turnsOf({ fill } as ImageFile, ranges)) {
      const beganMs = clock.now();
      await run(turn({ signal }), 1000);
      minutes.push(Math.round((clock.now() - beganMs) / 6000) / 10);
    }
    expect(minutes).toEqual([5, 5, 2.5]);
  },
);

test('completes a small replica before a large one that started earlier', async () => {
  const { add, run, clock } = createWorld();
  const { deps, state, has } = await add('host');
  state.beforeFetch = () => clock.sleep(1000);
  const policy: FillPolicy = {
    downloading: createSemaphore(1),
    turnsOf: (file, ranges) => sliceRanges(ranges, PACK_BYTES).map((turn) => (options) => file.fill(turn, options)),
  };
  const large = await imageOf('large', [4, 5, 6, 7]);
  const small = await imageOf('small', [8]);
  const replicate = async (found: typeof large): Promise<void> =>
    fetchMissing(deps, await findNeeds(deps, found, found.manifest.packs, { signal }), policy, { signal });
  const replicatingLarge = replicate(large);
  await clock.advance(500);
  await run(replicate(small));
  expect([has(small), has(large)]).toEqual([true, false]);
  await run(replicatingLarge);
  expect(has(large)).toBe(true);
});
