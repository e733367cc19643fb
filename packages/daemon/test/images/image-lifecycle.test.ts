// When a host deletes images by itself. Runs with a virtual clock.
import { domain, imageRef, manifestId, publicDomain, signImageRecord } from '@quarry/content';
import type { ImageKey, ImageRecord } from '@quarry/content';
import { sampleManifest } from '@quarry/content/conformance';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createImageLifecycle } from '../../src/images/image-lifecycle.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { openLocalPins } from '../support/local-pins.ts';
import { createSigner } from '../support/signer.ts';

const HOUR_MS = 3_600_000;
const signer = createSigner();
const keyOf = (n: number): ImageKey => ({
  ref: imageRef(`00000000-0000-4000-8000-${String(n).padStart(12, '0')}`),
  imageBytes: 1,
  hash: { algorithm: 'sha256', value: 'a'.repeat(64) },
});
const recordOf = (key: ImageKey, whose = domain('project:a')): Promise<ImageRecord> =>
  signImageRecord({ ...key, domain: whose, manifest: manifestId('ab'.repeat(32)), publishedAtMs: 0 }, signer);

test('a private image expires without requests, unless it is pinned, or this seeder serves it', async () => {
  const [clock, catalog] = [createVirtualClock(), createMemoryImageCatalog()];
  const [unused, requested, listed, open] = [keyOf(1), keyOf(3), keyOf(4), keyOf(5)];
  for (const key of [unused, requested, listed]) await catalog.putRecord(await recordOf(key));
  await catalog.putRecord(await recordOf(open, publicDomain));
  const [store, pinned] = [createMemoryPackStore(), keyOf(6)];
  const manifest = sampleManifest(1);
  await catalog.putManifest(manifest);
  await catalog.putRecord({ ...(await recordOf(pinned)), manifest: manifest.id });
  const pins = await openLocalPins({ store, catalog });
  await pins.pinLocal({ owner: 'operator', image: pinned.ref, manifest: manifest.id });
  const images = createImageLifecycle(
    {
      clock,
      catalog,
      trust: { keys: [] },
      store,
      metrics: createMetrics(),
      logger: silentLogger,
      hasLostRecords: () => false,
      glance: undefined,
      swarm: {} as never,
      pins,
      listSeeded: () => [listed.ref],
    },
    { privateTtlMs: 3 * HOUR_MS },
  );
  onTestFinished(() => images.close());
  const afterTwoHours = async () => {
    await clock.advance(2 * HOUR_MS);
    return await Array.fromAsync(catalog.listRecords(), ({ ref }) => ref);
  };
  images.start();
  expect(await afterTwoHours()).toEqual([unused, requested, listed, open, pinned].map(({ ref }) => ref));
  images.noteRequested(requested.ref);
  expect(await afterTwoHours()).toEqual([requested, listed, open, pinned].map(({ ref }) => ref));
  await images.forget(pinned.ref, 'deleted');
  expect((await store.pins()).size).toBe(0);
});
