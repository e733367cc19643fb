// A seeder must retain the pack descriptors of a deleted public image for as long as hosts can offer snapshots that
// refer to those packs.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { dedupScope } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import { removeOrphanedPacks } from '@quarry/image';
import { createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { expect, onTestFinished, test } from 'vitest';
import { createRetiredPacks, RETIRED_MS } from '../../src/images/retired-packs.ts';

const retired = samplePack({ seed: 1, chunkCount: 4 });
const secret = samplePack({ seed: 2, chunkCount: 4, dedupScope: dedupScope('project:a') });

test('a seeder retains only public pack descriptors, and only until no host has held their chunks for a week', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-retired-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const disk = await createDiskCache(
    { clock: systemClock, logger: silentLogger },
    { directory, keepsDescriptors: true },
  );
  onTestFinished(() => disk.close());
  const parts = { cache: disk.packs, catalog: disk.images };
  for (const pack of [retired, secret]) {
    await parts.cache.addPack(pack.descriptor);
    for (const piece of pack.pieces()) await parts.cache.writePiece(piece);
  }
  const clock = createVirtualClock();
  const held: PackId[] = [retired.descriptor.id, secret.descriptor.id];
  const holdings = async () => new Map([['host' as PeerId, { whole: new Map(), partial: held }]]);
  const select = createRetiredPacks({ swarm: { holdings }, clock });
  const sweepAfter = async (ms: number) => {
    await clock.advance(ms);
    await removeOrphanedPacks(parts, { findObsolete: (packs) => select(packs, new AbortController()) });
    return parts.cache.usage();
  };

  expect(await sweepAfter(0)).toMatchObject({ packs: 1, presentBytes: 0 });
  expect(await sweepAfter(2 * RETIRED_MS)).toMatchObject({ packs: 1 });
  held.length = 0;
  expect(await sweepAfter(RETIRED_MS - 1)).toMatchObject({ packs: 1 });
  expect(await removeOrphanedPacks(parts)).toMatchObject({ evictedPacks: 0 });
  expect(await sweepAfter(1)).toMatchObject({ packs: 0 });
});
