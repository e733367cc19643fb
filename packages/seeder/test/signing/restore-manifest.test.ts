// A host reads a signed manifest whose seeder was lost, and this seeder has the same image under a different manifest.
import { imageRef, type DedupScope, type ImageRecord } from '@quarry/content';
import { ingestImage, removeImage, removeOrphanedPacks, type IngestDeps } from '@quarry/image';
import { createLifecycle } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { readImage } from '../../../image/test/support/read-image.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { openRestorer } from '../../src/signing/index.ts';
import { createTestSeeder } from '../test-seeder.ts';
import { BLUE, diskChunks, RED, strayPacks } from './offering.ts';

const HOUR_MS = 3_600_000;
const SERVED = 'serving an alternate manifest of an image';
const ref = imageRef('snapshot');
const chunks = diskChunks(5, 1);
const bytes = Buffer.concat(chunks);

const ingest = (node: IngestDeps, content: Uint8Array, dedupScope: DedupScope, name = ref) =>
  ingestImage(node, { ref: name, dedupScope, hash: 'sha256', bytes: streamOf(new Uint8Array(content)) });

async function start() {
  const seeder = createTestSeeder();
  const own = await ingest(seeder, bytes, RED);
  const host = seeder.addHost({ stallsAt: 'chunks' });
  const lifecycle = createLifecycle();
  onTestFinished(() => lifecycle.close());
  const requests: ImageRecord[] = [];
  const requestManifest: typeof seeder.swarm.requestManifest = (peer, record, options) => {
    requests.push(record);
    return seeder.swarm.requestManifest(peer, record, options);
  };
  const restorer = openRestorer({ ...seeder, swarm: { ...seeder.swarm, requestManifest } }, lifecycle);
  const report = (record: ImageRecord): void => restorer.onNoSource(record, host.peer);
  return { seeder, own, host, report, requests };
}

/** Reports the alternate manifest, and waits until the seeder serves it. */
async function startServing() {
  const started = await start();
  const other = await ingest(started.host, bytes, RED);
  for (let i = 0; i < 100; i += 1) started.report(other.record);
  await expect.poll(() => started.seeder.logged(SERVED), { interval: 1 }).toHaveLength(1);
  return { ...started, other };
}

test("serves an alternate manifest from the seeder's own chunks for an hour, without signing it", async () => {
  const { seeder, own, other, requests } = await startServing();
  expect(other.manifest.packs).not.toEqual(own.manifest.packs);
  expect(requests).toHaveLength(1);
  await seeder.clock.advance(HOUR_MS - 1);
  await removeOrphanedPacks(seeder);
  expect((await readImage(seeder, other.manifest)).equals(bytes)).toBe(true);
  expect(await seeder.catalog.findRecords(ref)).toEqual([own.record]);
  await seeder.clock.advance(1);
  await removeOrphanedPacks(seeder);
  expect(await strayPacks(seeder)).toEqual([]);
  expect((await seeder.read(ref)).equals(bytes)).toBe(true);
});

test('serves all alternate manifests that a host reports at the same time', async () => {
  const { seeder, host, report } = await start();
  const records = [];
  for (let image = 2; image < 10; image += 1) {
    const content = Buffer.concat(diskChunks(3, image));
    await ingest(seeder, content, RED, imageRef(`snapshot-${image}`));
    records.push((await ingest(host, content, RED, imageRef(`snapshot-${image}`))).record);
  }
  for (const record of records) report(record);
  await expect.poll(() => seeder.logged(SERVED), { interval: 1 }).toHaveLength(records.length);
});

test('releases the chunks copied for an alternate manifest when the image is deleted', async () => {
  const { seeder } = await startServing();
  await removeImage(seeder, ref);
  await removeOrphanedPacks(seeder);
  expect([...seeder.cache.inventory()]).toEqual([]);
});

test.for([
  ['of another project', bytes, BLUE, ref],
  ['with a different hash', Buffer.concat(chunks.slice(0, 4)), RED, ref],
  ['with a different name', bytes, RED, imageRef('other')],
] as const)('does not copy private chunks into the manifest of an image %s', async ([, content, dedupScope, name]) => {
  const { seeder, host, report, requests } = await start();
  report((await ingest(host, content, dedupScope, name)).record);
  // Reports from one host are processed in order, so once this one is handled, the first one has finished.
  const same = await ingest(seeder.addHost(), bytes, RED);
  report(same.record);
  await expect.poll(() => requests, { interval: 1 }).not.toEqual([]);
  expect(requests).toEqual([same.record]);
  expect(await strayPacks(seeder)).toEqual([]);
});
