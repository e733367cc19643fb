// On a disk shared with Nova, the cache must free space for each of Nova's downloads and conversions, and only for
// those.
import { expect, test } from 'vitest';
import { createDownloadSpace } from '../../src/gateway/download-space.ts';

const MB = 1e6;

function start(capacityBytes: number) {
  const state = { nowMs: 0, evictedFor: [] as number[] };
  const withSpace = createDownloadSpace({
    clock: { now: () => state.nowMs },
    isSharedDisk: async () => true,
    reachableBytes: async () => capacityBytes,
    stayWithinBudget: async (bytes) => void state.evictedFor.push(bytes),
  });
  /** Opens a 10 MB download that arrives in two blocks. */
  const open = async ({ isConverted = false, chunkBytes = 10 * MB } = {}) => {
    let usesCache = (): boolean => false;
    async function* parts(): AsyncGenerator<Uint8Array> {
      yield* [new Uint8Array(5 * MB), new Uint8Array(5 * MB)];
    }
    const { bytes } = await withSpace({ lengthBytes: 10 * MB, isConverted }, async ({ admit, signal }) => {
      await admit(chunkBytes).then(
        () => (usesCache = () => !signal.aborted),
        (error: unknown) => expect(error).toMatchObject({ code: 'CACHE_DISK_FULL' }),
      );
      return { bytes: parts(), isSigned: true, isFromCluster: true, recycle() {} };
    });
    return { bytes, usesCache };
  };
  return { state, open };
}

test.for([
  [40, [true, true]],
  [30, [true, false]],
  [25, [false, false]],
] as const)(
  'with %i MB of free space, two concurrent downloads use the cache as follows: %j',
  async ([space, expected]) => {
    const { open } = start(space * MB);
    const downloads = [await open(), await open()];
    expect(downloads.map(({ usesCache }) => usesCache())).toEqual(expected);
  },
);

test('downloading a pinned image needs no additional cache space', async () => {
  expect((await start(11 * MB).open({ chunkBytes: 0 })).usesCache()).toBe(true);
});

test("the space for Nova's conversion stays reserved for some time after the download", async () => {
  const { state, open } = start(25 * MB);
  await Array.fromAsync((await open({ isConverted: true })).bytes);
  const early = await open();
  await Array.fromAsync(early.bytes);
  state.nowMs += 1000;
  expect([early.usesCache(), (await open()).usesCache()]).toEqual([false, true]);
});

test('evicts for a conversion only after a completed download that Nova will convert', async () => {
  const { state, open } = start(100 * MB);
  for await (const _ of (await open({ isConverted: true })).bytes) break;
  for (const isConverted of [false, true]) await Array.fromAsync((await open({ isConverted })).bytes);
  expect(state.evictedFor).toEqual([0, 0, 10 * MB]);
});
