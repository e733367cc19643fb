// Tests the read limit with a Glance store that does not support range requests, so that more data is read than the
// caller receives.
import type { OriginReadLimiter } from '@quarry/content';
import { limitedOrigin } from '@quarry/download';
import { expect, test } from 'vitest';
import { createGlanceLike } from '../../../origin/test/support/glance-like.ts';
import { BYTES, ID, originAt, REF } from '../../../origin/test/support/glance-subject.ts';
import { startHttpServer } from '../../../origin/test/support/http-server.ts';

async function originWith(openOriginRead: OriginReadLimiter['openOriginRead']) {
  const glance = createGlanceLike({ hasRanges: false });
  glance.images.set(ID, BYTES);
  const { origin } = originAt(await startHttpServer(glance.answer));
  return limitedOrigin(origin, { openOriginRead });
}

test('the read limit counts the bytes that are discarded before the requested range', async () => {
  const counted = { bytes: 0, openReads: 0 };
  const origin = await originWith(async () => {
    counted.openReads += 1;
    return { take: async (taken) => void (counted.bytes += taken), release: () => void (counted.openReads -= 1) };
  });
  const image = await origin.describe(REF);
  await Array.fromAsync(origin.open(image, { offset: BYTES.length - 1, length: 1 }));
  expect(counted).toEqual({ bytes: BYTES.length, openReads: 0 });
});

test('an image metadata request does not wait for the read limit', async () => {
  const origin = await originWith(() => Promise.reject(new Error('paused')));
  expect(await origin.describe(REF)).toMatchObject({ imageBytes: BYTES.length });
});
