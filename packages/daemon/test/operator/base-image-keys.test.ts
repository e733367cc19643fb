import { imageRef } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import { createLifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test, vi } from 'vitest';
import { diskImage } from '../../../image/test/support/any-image.ts';
import { ingestPrivate } from '../../../image/test/support/private-images.ts';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { withBaseImageKeys } from '../../src/operator/base-image-keys.ts';

const [A, B] = ['a' as PeerId, 'b' as PeerId];
const SNAPSHOT = imageRef('snapshot');
const bytes = diskImage(2, 1);

async function start() {
  const seeder = createTestNode();
  const base = await ingestPrivate(seeder, 'golden', bytes);
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const log: string[] = [];
  const recordKey = withBaseImageKeys(async (...entry) => void log.push(entry.join(' ')), seeder.catalog, lifecycle);
  const settledLog = (): Promise<string[]> => seeder.clock.advance(0).then(() => log);
  return { seeder, base, recordKey, settledLog, sign: () => ingestPrivate(seeder, SNAPSHOT, bytes, { base }) };
}

test("logs the base image's key for each host that receives the key of a borrowing snapshot", async () => {
  const { recordKey, settledLog, sign } = await start();
  await sign();
  await recordKey(A, SNAPSHOT, 'shelve');
  await recordKey(B, SNAPSHOT, 'token');
  expect(await settledLog()).toEqual(['a snapshot shelve', 'a golden base', 'b snapshot token', 'b golden base']);
});

test('logs no second key for a snapshot that borrows nothing', async () => {
  const { seeder, recordKey, settledLog } = await start();
  await ingestPrivate(seeder, SNAPSHOT, bytes);
  await recordKey(A, SNAPSHOT, 'shelve');
  expect(await settledLog()).toEqual(['a snapshot shelve']);
});

test("logs the base image's key once for hosts that received the snapshot's key before it was signed", async () => {
  const { recordKey, settledLog, sign } = await start();
  for (const peer of [A, B]) await recordKey(peer, SNAPSHOT, 'token');
  expect(await settledLog()).toHaveLength(2);
  await sign();
  await sign();
  expect((await settledLog()).slice(2)).toEqual(['a golden base', 'b golden base']);
});

test("does not reject if the catalog fails, and logs the base image's key after the next change", async () => {
  const { seeder, recordKey, settledLog, sign } = await start();
  await sign();
  vi.spyOn(seeder.catalog, 'findManifest').mockRejectedValueOnce(new Error('EIO'));
  await recordKey(A, SNAPSHOT, 'shelve');
  expect(await settledLog()).toEqual(['a snapshot shelve']);
  await sign();
  expect(await settledLog()).toEqual(['a snapshot shelve', 'a golden base']);
});
