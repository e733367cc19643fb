// Tests that the read limit applies to what the Glance store sends, which can be more than the caller has received.
import type { OriginImage, OriginReadLimiter } from '@quarry/content';
import { limitedOrigin } from '@quarry/download';
import { silentLogger, sumBy } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createGlanceLike } from '../../../origin/test/support/glance-like.ts';
import { BYTES, ID, originAt, REF } from '../../../origin/test/support/glance-subject.ts';
import { startHttpServer } from '../../../origin/test/support/http-server.ts';
import { createQuotaClient } from '../../../tracker/src/quota/quota-client.ts';
import { serveQuota } from '../../../tracker/src/quota/quota-service.ts';
import { createWiredHosts } from '../../../tracker/test/support/wired-hosts.ts';

const MIB = 2 ** 20;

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

test('the store stays within the limit in every five seconds while twelve hosts start and finish together', async () => {
  const world = createWiredHosts();
  const { clock } = world;
  const limit = { bytesPerSecond: 6 * MIB, reads: Infinity };
  const add = (role: 'seeder' | 'node') => {
    const host = world.add({ role });
    const quota = createQuotaClient(host.client, { clock, logger: silentLogger }, { role, limit });
    serveQuota(host.tracker, { limit: quota.limit });
    return { ...host, quota };
  };
  const seeder = add('seeder');
  const nodes = Array.from({ length: 12 }, () => add('node'));
  for (const host of [seeder, ...nodes]) host.use(seeder);
  await clock.advance(3000);

  const image = { ref: REF, imageBytes: 10 * MIB } as OriginImage;
  const block = new Uint8Array(128 * 1024);
  const sent: { readonly atMs: number; readonly bytes: number }[] = [];
  /** An infinitely fast store, which fills the reader's two blocks and both socket buffers at once. */
  async function* open(): AsyncGenerator<Uint8Array> {
    let sentBytes = 0;
    for (let at = 0; at < image.imageBytes; at += block.length) {
      const bytes = Math.min(image.imageBytes, at + 5 * block.length) - sentBytes;
      sent.push({ atMs: clock.now(), bytes });
      sentBytes += bytes;
      yield block;
    }
  }
  const reads = nodes.map(({ quota }) =>
    Array.fromAsync(limitedOrigin({ kind: 'glance', canRange: () => false, open }, quota).open(image)),
  );
  await clock.advance(22_000);
  expect(sumBy(sent, ({ bytes }) => bytes)).toBe(12 * image.imageBytes);
  await Promise.all(reads);
  const bytesFrom = (startMs: number): number =>
    sumBy(sent, ({ atMs, bytes }) => (atMs >= startMs && atMs < startMs + 5000 ? bytes : 0));
  expect(Math.max(...sent.map(({ atMs }) => bytesFrom(atMs))) / 5).toBeLessThan(1.1 * limit.bytesPerSecond);
});
