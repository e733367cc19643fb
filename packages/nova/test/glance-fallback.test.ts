// Uses a snapshot whose chunks are available only from Glance. The store does not support range requests, and the file
// has its clusters in reverse order.
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { dedupScope, rawImageRef, imageKeyOf, imageRef } from '@quarry/content';
import { findRawImage, openImageFile } from '@quarry/download';
import type { GlanceImage, GlanceOrigin } from '@quarry/gateway';
import { findAbsentRanges, ingestImage, publishRawImage } from '@quarry/image';
import { CodedError, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { expect, onTestFinished, test, vi } from 'vitest';
import { noise } from '../../image/test/support/any-image.ts';
import { connect, createMetadataOnlyPeer } from '../../image/test/support/fetch-node.ts';
import { readBatches } from '../../image/test/support/read-batches.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { createTestNode } from '../../image/test/support/test-node.ts';
import { decideByRequest } from '../../seeder/src/misses/decide-miss.ts';
import { reorderChunks } from '../../seeder/src/raw-images/reorder-chunks.ts';
import { writeQcow2 } from '../../seeder/test/raw-images/write-qcow2.ts';
import { openDiskWriter } from '../src/writer/open-disk-writer.ts';
import { openGlanceFallback } from '../src/prepare/glance-fallback.ts';
import { createBaseImages } from '../src/prepare/base-images.ts';
import type { Handover } from '../src/prepare/handover.ts';
import { placeDisk } from '../src/prepare/place-disk.ts';
import type { PreparerSpace } from '../src/prepare/preparer-deps.ts';
import { provideBaseFile } from '../src/prepare/provide-base-file.ts';
import { createUnshelveNotes } from '../src/slow/unshelve-notes.ts';
import type { BaseFile, NewDisk } from '../src/writer/disk-writer.ts';
import { createNovaHost, instance, writerDeps, snapshot } from './support/nova-host.ts';
import { preparerDepsOf } from './support/preparer-deps.ts';

const CLUSTER = 65536;
const CLUSTERS = 48;
const { signal } = new AbortController();
const disk = noise(CLUSTERS * CLUSTER, 1);
const numbers = Array.from({ length: CLUSTERS }, (_, i) => CLUSTERS - 1 - i);
const clusters = new Map(numbers.map((i) => [i, disk.subarray(i * CLUSTER, (i + 1) * CLUSTER)]));
const fileBytes = writeQcow2({ virtualBytes: disk.length, clusters, tablesAfter: 4 });

/** With `isConverted`, the raw image has its own packs, as the raw image of a compressed image does. */
async function sign(isConverted: boolean) {
  const seeder = createTestNode();
  const source = { ref: imageRef(snapshot), dedupScope: dedupScope('project:p1'), imageBytes: fileBytes.length };
  const file = await ingestImage(seeder, { ...source, bytes: streamOf(fileBytes), hash: 'sha512' });
  const key = imageKeyOf(file.record) ?? expect.unreachable();
  const read = async (offset: number, length: number) => fileBytes.subarray(offset, offset + length);
  const converted = {
    ref: rawImageRef(key.ref),
    dedupScope: source.dedupScope,
    bytes: streamOf(disk),
    rawImageOf: key,
  };
  const converter = { ...createTestNode(), signer: seeder.signer };
  const rawImage = isConverted
    ? (await ingestImage(converter, converted)).manifest
    : await publishRawImage(
        converter,
        key,
        (await reorderChunks(new Uint8Array(32), file.manifest, read)).manifest,
        {},
      );
  const peers = [
    await createMetadataOnlyPeer(seeder, file.manifest),
    await createMetadataOnlyPeer(converter, rawImage),
  ];
  const fields = { name: 'web', baseImage: undefined, instance, diskFormat: 'qcow2', isSigned: false };
  const image: GlanceImage = { ...source, ...key, ...fields };
  return { seeder, peers, complete: [seeder, converter], image, file: file.manifest };
}

async function start({ isConverted = false, space = {} as Partial<PreparerSpace> } = {}) {
  const { seeder, peers, complete, image, file } = await sign(isConverted);
  const host = await createNovaHost();
  const { instancesPath, baseDirectory } = host.nova;
  mkdirSync(join(baseDirectory, 'quarry'), { recursive: true });
  const directory = join(instancesPath, 'cache');
  const cache = await createDiskCache({ ...seeder, clock: systemClock }, { directory, reserveBytes: 0 });
  const writer = openDiskWriter(host.nova, writerDeps);
  onTestFinished(() => Promise.all([writer.close(), cache.close()]).then(() => host.remove()));

  const counts = { requests: 0, limitedBytes: 0 };
  const origin: GlanceOrigin = {
    kind: 'glance',
    canRange: () => false,
    async *open(_, { offset = 0, onSkip } = {}) {
      counts.requests += 1;
      await onSkip?.(offset);
      yield* streamOf(fileBytes.subarray(offset));
    },
  };
  const take = async (bytes: number) => void (counts.limitedBytes += bytes);
  const node = connect({ ...createTestNode(), cache: cache.packs, catalog: cache.images }, [seeder], peers);
  const settings = { instancesPath, isLazy: false, readTimeoutMs: 1000 };
  const usual = preparerDepsOf(node, {
    writer,
    settings,
    lazyFiles: { open: async () => ({ name: 'lazy', cancel: async () => {} }) },
  });
  const reads = { openOriginRead: async () => ({ take, release() {} }) };
  const deps = { ...usual, reads, space: { ...usual.space, ...space } };
  const rawImage = (await findRawImage(deps, image, { searchMs: 0 })) ?? expect.unreachable();
  const wanted = { image, origin, rawImage, lazyObstacle: undefined };
  const unshelve = { ...wanted, instance, baseImage: undefined };
  return {
    deps,
    wanted,
    peers,
    complete,
    counts,
    file,
    readBase: (name: string) => readFileSync(join(baseDirectory, 'quarry', name)),
    prepare: (place: (file: BaseFile, disk: NewDisk) => Promise<void>) => {
      const handover: Handover = async (baseFile, newDisk) => {
        await place(baseFile, newDisk ?? expect.unreachable());
        return { unconfirmed: undefined, isCloned: false };
      };
      const diskDeps = { ...deps, baseImages: createBaseImages(deps), notes: createUnshelveNotes(systemClock) };
      return placeDisk(diskDeps, unshelve, handover, { signal });
    },
  };
}

const ONE_FULL_READ = { requests: 1, limitedBytes: fileBytes.length };

test.for([true, false])(
  'prepares a disk with a single rate-limited Glance request (cache has space: %s)',
  async (hasSpace) => {
    const { deps, prepare, counts } = await start({ space: hasSpace ? {} : { reserveInCache: async () => undefined } });
    await prepare(async ({ isLazy }, { batches }) => {
      expect(isLazy).toBe(hasSpace);
      expect((await readBatches(batches)).equals(disk)).toBe(true);
    });
    expect(counts).toEqual(ONE_FULL_READ);
    if (!hasSpace) expect(deps.cache.usage().cachedBytes).toBeLessThanOrEqual(fileBytes.length - disk.length);
  },
);

test('builds the base file of a private image with a single rate-limited Glance request', async () => {
  const { deps, wanted, counts, readBase } = await start();
  await provideBaseFile(deps, wanted, async ({ name }) => expect(readBase(name).equals(disk)).toBe(true), { signal });
  expect(counts).toEqual(ONE_FULL_READ);
});

test('caches everything that the ordinary download needs even if the disk writer fails', async () => {
  const { deps, prepare, counts, file } = await start();
  await expect(prepare(() => Promise.reject(new Error('refused')))).rejects.toThrow('refused');
  expect([counts, findAbsentRanges(deps.cache, file)]).toEqual([ONE_FULL_READ, []]);
});

test('finishes a read from Glance after the fetch that started it is aborted', async () => {
  const { deps, wanted, counts, file } = await start();
  const fallback = openGlanceFallback(deps, wanted, { signal });
  await using opened = openImageFile({ ...deps, swarm: fallback.swarm }, wanted.rawImage);
  const leaving = new AbortController();
  deps.cache.onPresent(() => leaving.abort(new Error('the disk writer died')));
  await expect(opened.fill(undefined, { signal: leaving.signal })).rejects.toThrow('died');
  await fallback[Symbol.asyncDispose]();
  expect([counts, findAbsentRanges(deps.cache, file)]).toEqual([ONE_FULL_READ, []]);
});

test.for([
  ['compressed', { isConverted: true }],
  ['no space', { space: { fitsOnDisk: async () => false } }],
] as const)('declines a disk before reading from Glance if that cannot help: %s', async ([reason, conditions]) => {
  const { prepare, counts } = await start(conditions);
  await expect(prepare(vi.fn())).rejects.toThrow(reason);
  expect(counts.requests).toBe(0);
});

test.for([false, true])(
  'avoids Glance if a seeder can resupply the chunks of a base file or a converted disk (converted: %s)',
  async (isConverted) => {
    const { deps, wanted, prepare, counts, peers, complete } = await start({ isConverted });
    vi.spyOn(deps.swarm, 'awaitSignature').mockImplementation(async (_, { needsChunks = false, fallback }) => {
      const request = { canReadOrigin: !!fallback, isEvicted: needsChunks, isUnshelve: !!fallback?.isUnshelve };
      if (decideByRequest(request) === 'stream') throw new CodedError('SWARM_CACHE_MISS', 'not cached');
      if (needsChunks) peers.push(...complete);
    });
    await (isConverted ? prepare(vi.fn()) : provideBaseFile(deps, wanted, vi.fn(), { signal }));
    expect(counts.requests).toBe(0);
  },
);

test('avoids a deadlock between two snapshots that list each other as their base image', async () => {
  const { deps, wanted } = await start();
  vi.spyOn(deps.writer, 'inspectBaseImage').mockResolvedValue({ kind: 'locked' });
  const baseImages = createBaseImages(deps);
  const leaving = new AbortController();
  const provide = (name: string, base: string) =>
    baseImages.provide(
      { ...wanted.image, ref: imageRef(base) },
      {
        snapshot: imageRef(name),
        snapshotRawImage: wanted.rawImage,
        maxBytes: Infinity,
        lazyObstacle: undefined,
        signal: leaving.signal,
      },
    );
  const first = provide('a', 'b');
  await expect(provide('b', 'a')).rejects.toThrow('being unshelved itself');
  leaving.abort(new Error('Nova has left'));
  await expect(first).rejects.toThrow('left');
});
