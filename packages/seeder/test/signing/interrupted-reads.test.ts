// Tests reads over HTTP through a proxy that ends every response early.
import { imageRef } from '@quarry/content';
import { createGlanceOrigin } from '@quarry/origin';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createGlanceLike, glanceId } from '../../../origin/test/support/glance-like.ts';
import { startHttpServer } from '../../../origin/test/support/http-server.ts';
import { createSigning } from '../../src/signing/index.ts';
import { createTestSeeder } from '../test-seeder.ts';

const KIB = 1024;
const RESPONSE_BYTES = 100 * KIB;
const BYTES = createSeededRandom(1).bytes(256 * KIB);

async function start({ hasRanges, maxDiscardBytes }: { hasRanges: boolean; maxDiscardBytes: number }) {
  const glance = createGlanceLike({ hasRanges });
  const ref = imageRef(glanceId(1));
  glance.images.set(ref, BYTES);
  let sentBytes = 0;
  const server = await startHttpServer((request, response) => {
    const { range } = request.headers;
    if (!request.url?.endsWith('/file') || (range && !hasRanges)) return glance.answer(request, response);
    const from = Number(/\d+/.exec(range ?? '')?.[0] ?? 0);
    const part = BYTES.subarray(from, from + RESPONSE_BYTES);
    sentBytes += part.length;
    const contentRange = range ? { 'content-range': `bytes ${from}-${BYTES.length - 1}/${BYTES.length}` } : {};
    response.writeHead(range ? 206 : 200, { ...contentRange, connection: 'close', 'transfer-encoding': 'chunked' });
    response.end(part);
  });
  onTestFinished(() => server.close());
  const origin = createGlanceOrigin({ clock: systemClock }, { url: server.url, maxDiscardBytes });
  onTestFinished(() => origin.close());
  const signing = createSigning({ ...createTestSeeder(), clock: { ...systemClock, sleep: async () => {} } });
  return { sign: async () => signing.signImage(origin, await origin.describe(ref), {}), sentBytes: () => sentBytes };
}

test('reads the image once from a store with range requests', async () => {
  const { sign, sentBytes } = await start({ hasRanges: true, maxDiscardBytes: 0 });
  await sign();
  expect(sentBytes()).toBe(BYTES.length);
});

test.for([
  { maxDiscardBytes: 0, lostResponses: 1 },
  { maxDiscardBytes: BYTES.length, lostResponses: 2 },
])(
  'reports the interruption and $lostResponses lost responses for a store without range requests',
  async ({ maxDiscardBytes, lostResponses }) => {
    const { sign, sentBytes } = await start({ hasRanges: false, maxDiscardBytes });
    await expect(sign()).rejects.toMatchObject({
      code: 'ORIGIN_RETRIES_EXHAUSTED',
      message: expect.stringMatching(/interrupted after .*, at 100.* KiB of 256.* KiB/),
      details: { lostResponses },
    });
    expect(sentBytes()).toBe(lostResponses * RESPONSE_BYTES);
  },
);
