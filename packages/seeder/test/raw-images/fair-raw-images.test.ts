// No tenant can delay or evict the raw images of others. The tests assert on ordering and bytes, not on elapsed time.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { dedupScope, imageRef } from '@quarry/content';
import type { OriginImage } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { evictedFor } from '../../src/raw-images/decide-shares.ts';
import type { Holding } from '../../src/raw-images/decide-shares.ts';
import { evictImages } from '../../src/watch/evict-images.ts';
import { createWatchTable, emptyState, selectAll } from '../../src/index.ts';
import type { WatchedImage } from '../../src/index.ts';
import { listedImage } from '../support.ts';
import { fakeQemuImg, findHanging, HANGING } from './fake-qemu-img.ts';
import { createSeederWithRawImages } from './seeder-with-raw-images.ts';
import type { SeederWithRawImages } from './seeder-with-raw-images.ts';
import { writeQcow2 } from './write-qcow2.ts';

const BYTES = 2 ** 18;
const PUBLISHED = 'raw image published';
/**
 * Random data uses content-defined chunking, so its raw image requires a conversion and the same amount of space again.
 */
const noise = (seed: number, bytes = BYTES): Buffer => Buffer.from(createSeededRandom(seed).bytes(bytes));
const needsQemuImg = (): Buffer => Buffer.alloc(BYTES).fill('QFI\xfb\0\0\0\x03', 0, 8, 'latin1');

let root: string;
let seeder: SeederWithRawImages;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-fair-raw-images-'));
  seeder = createSeederWithRawImages(join(root, 'converting'));
});
afterEach(async () => {
  vi.unstubAllEnvs();
  await seeder.close();
  await rm(root, { recursive: true });
});

const seedAndConvert = async (name: string, seed: number, owner?: string): Promise<void> => {
  await seeder.seed(name, noise(seed), { format: 'raw', ...(owner && { owner }) });
  expect(await seeder.outcome(name)).toBe(PUBLISHED);
};
const withRawImages = async (...names: string[]): Promise<string[]> => {
  const rawImages = await Promise.all(names.map((name) => seeder.rawImageOf(name)));
  return names.filter((_, index) => rawImages[index]);
};

describeWith(['Landlock'], 'raw image scheduling while qemu-img hangs', () => {
  const countRuns = async (): Promise<number> => (await findHanging()).length;
  /** Seeds three images per owner, and waits until `runs` conversions are hanging. */
  const keepBusy = async (owners: readonly (string | undefined)[], runs: number): Promise<void> => {
    await fakeQemuImg(root, HANGING);
    for (const owner of owners)
      for (const number of [1, 2, 3])
        await seeder.seed(`${owner ?? 'operator'}-${number}`, needsQemuImg(), {
          format: 'qcow2',
          ...(owner && { owner }),
        });
    await expect.poll(countRuns).toBe(runs);
  };

  test("does not let one tenant's community images delay other projects or the operator", async () => {
    await keepBusy(['eve'], 1);
    await seedAndConvert('of-operator', 1);
    await seedAndConvert('of-alice', 2, 'alice');
    expect(await countRuns()).toBe(1);
  });

  test('never delays the operator when tenants fill all slots, and delays another project by only one conversion', async () => {
    await keepBusy(['eve', 'mallory'], 2);
    await seeder.seed('of-alice', noise(2), { format: 'raw', owner: 'alice' });
    await seedAndConvert('of-operator', 1);
    expect(await seeder.rawImageOf('of-alice')).toBeUndefined();
    await seeder.clock.advance(601_000);
    expect(await seeder.outcome('of-alice')).toBe(PUBLISHED);
    expect(seeder.lines.filter(([message]) => message.includes('skipping raw conversion'))).toHaveLength(2);
  });

  test("builds a snapshot's raw image from its qcow2 tables even while conversions of the same project hang", async () => {
    await keepBusy([undefined, 'eve', 'mallory'], 4);
    const snapshot = writeQcow2({ virtualBytes: BYTES, clusters: new Map([[1, noise(1, 65_536)]]) });
    await seeder.seed('vm-shelved', snapshot, { format: 'qcow2', dedupScope: dedupScope('project:eve') });
    expect(await seeder.outcome('vm-shelved')).toBe(PUBLISHED);
  });

  test("waits only for a snapshot's own base image, and for a tenant's base image only during its conversion", async () => {
    await keepBusy([undefined, 'eve'], 3);
    const waits = async (baseName: string | undefined, isOfUser: boolean): Promise<boolean> => {
      const baseImage = baseName === undefined ? undefined : imageRef(baseName);
      const image = { ref: imageRef('s'), name: 'vm-shelved', baseImage, isOfUser, owner: 'alice' } as OriginImage;
      const waiting = seeder.builder().awaitBaseImage(image, {});
      return await Promise.race([waiting.then(() => false), new Promise<boolean>((end) => setImmediate(end, true))]);
    };
    const baseImages = [undefined, 'unknown', 'operator-3', 'eve-1', 'eve-2'];
    expect(await Promise.all(baseImages.map((name) => waits(name, true)))).toEqual([false, false, true, true, false]);
    expect(await Promise.all(baseImages.map((name) => waits(name, false)))).toEqual([false, false, true, false, false]);
  });

  test("cancels a tenant's conversion to free space for an operator's raw image", async () => {
    await keepBusy(['eve'], 1);
    seeder.limits.maxBytes = seeder.cache.usage().cachedBytes + 2 * BYTES;
    await seedAndConvert('of-operator', 1);
    expect(await seeder.outcome('eve-1')).toContain('will retry later');
  });
});

describe('raw image eviction in a full cache', () => {
  test("does not let a tenant's image evict raw images of the operator or of a project that uses less space", async () => {
    await seedAndConvert('of-operator', 1);
    await seedAndConvert('of-alice', 2, 'alice');
    for (const seed of [3, 4]) await seedAndConvert(`of-eve-${seed}`, seed, 'eve');
    seeder.limits.maxBytes = seeder.cache.usage().cachedBytes;
    const eve = { isOfUser: true, owner: 'eve' };
    expect(await seeder.builder().makeSpace(3 * BYTES, eve)).toBe(2 * BYTES);
    expect(await seeder.builder().makeSpace(2 * BYTES, eve)).toBe(0);
    expect(await withRawImages('of-operator', 'of-alice', 'of-eve-3', 'of-eve-4')).toEqual(['of-operator', 'of-alice']);
  });

  test("makes space for an operator's raw image by evicting tenant raw images first, then tenant images", async () => {
    const image = await seeder.seed('of-eve', noise(1), { format: 'raw', owner: 'eve' });
    expect(await seeder.outcome('of-eve')).toBe(PUBLISHED);
    const table = createWatchTable(emptyState, selectAll);
    const listed = listedImage('of-eve', { owner: 'eve', visibility: 'community', imageBytes: BYTES });
    table.list([listed], { isWhole: true, wallMs: 1 });
    table.seeded(table.find(listed.ref) as WatchedImage, 1);
    const seedService = { releaseImage: () => image.release() };
    seeder.builder().onNoSpace((bytes) => evictImages({ cache: seeder.cache, table, seedService }, bytes));
    seeder.limits.maxBytes = 3 * BYTES;
    await seedAndConvert('first', 2);
    expect([await withRawImages('of-eve', 'first'), table.find(listed.ref)?.stage]).toEqual([['first'], 'seeded']);
    seeder.limits.maxBytes = 4 * BYTES;
    await seedAndConvert('second', 3);
    expect([await withRawImages('first', 'second'), table.find(listed.ref)?.stage]).toEqual([
      ['first', 'second'],
      'skipped',
    ]);
  });

  test('never lets an evicted raw image evict the one that replaced it', async () => {
    const bytes = fc.integer({ min: 1, max: 20 });
    const holding = fc.record({
      project: fc.constantFrom(undefined, 'a', 'b', 'c'),
      imageBytes: bytes,
      rawImageBytes: bytes,
    });
    const property = fc.property(fc.array(holding), holding, (holdings: readonly Holding[], winner) => {
      const wantedBy = ({ project, rawImageBytes }: Holding) =>
        ({ kind: 'rawImage', project, bytes: rawImageBytes }) as const;
      const [loser] = evictedFor(wantedBy(winner), [...holdings, { ...winner, rawImageBytes: 0 }]);
      if (!loser) return;
      expect([undefined, winner.project]).not.toContain(loser.project);
      const after = [...holdings.map((one) => (one === loser ? { ...one, rawImageBytes: 0 } : one)), winner];
      expect(evictedFor(wantedBy(loser), after)).not.toContain(winner);
    });
    await fc.assert(property);
  });
});
