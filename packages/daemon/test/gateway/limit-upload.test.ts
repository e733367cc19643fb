import type { PackCache } from '@quarry/content';
import { expect, test } from 'vitest';
import { limitUpload } from '../../src/gateway/limit-upload.ts';
import { createCacheReservations } from '../../src/images/cache-reservations.ts';

const MIB = 2 ** 20;

/** Returns a function that stages an upload in a full cache of 32 MiB, of which 15 MiB cannot be evicted. */
function fullCache() {
  const evictedTo: number[] = [];
  const cache = {
    usage: () => ({ cachedBytes: 32 * MIB }),
    evict: async (maxBytes: number) => (evictedTo.push(maxBytes), { protectedBytes: 15 * MIB, evictedBytes: 0 }),
    stagePack: async () => ({ append() {} }),
  } as unknown as PackCache;
  const reserve = createCacheReservations({ cache, mayEvictPins: () => true, onEvicted() {} }, 32 * MIB);
  const upload = async (name: string, mebibytes: number): Promise<void> => {
    const reservation = reserve(name, { sparesPins: false, signal: new AbortController().signal });
    const stage = await limitUpload(cache, reservation).stagePack();
    for (let done = 0; done < mebibytes; done += 1) await stage.append([new Uint8Array(MIB)]);
  };
  return { upload, evictedTo };
}

test('concurrent uploads are cached if they fit, and evict little more than they write', async () => {
  const { upload, evictedTo } = fullCache();
  for (const name of ['a', 'b', 'c']) await upload(name, 4);
  expect(Math.min(...evictedTo)).toBeGreaterThanOrEqual((32 - 12 * 1.125) * MIB);
  await expect(upload('d', 6)).rejects.toMatchObject({ code: 'IMAGE_NO_SPACE' });
});
