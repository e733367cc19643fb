// Fills a small disk with and without a free-space reserve, and prints the results as one line of JSON. The only
// argument is the disk's mount point.
import { open, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { chunksOf } from '@quarry/content';
import type { PackCache } from '@quarry/content';
import { samplePack } from '@quarry/content/sample-pack';
import type { SamplePack } from '@quarry/content/sample-pack';
import { errorCode, silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import type { DiskCache, CacheOptions } from '@quarry/cache';

const [mount = ''] = process.argv.slice(2);
const deps = { clock: systemClock, logger: silentLogger };
const samples = Array.from({ length: 12 }, (_, i) =>
  samplePack({ seed: 500 + i, chunkCount: 64, chunkBytes: () => 64 * 1024 }),
);
const large = { syncBytes: 2 ** 20, syncDelayMs: 10, indexWriteBufferBytes: 256 * 1024 };

async function codeOf(work: () => Promise<unknown>): Promise<string> {
  try {
    await work();
    return 'done';
  } catch (error) {
    return errorCode(error) ?? String(error);
  }
}

/** Writes packs until a write fails. Returns the error code and the number of pieces written. */
async function fill(cache: PackCache): Promise<{ code: string; pieces: number }> {
  let pieces = 0;
  const code = await codeOf(async () => {
    for (const pack of samples) {
      await cache.addPack(pack.descriptor);
      for (const piece of pack.pieces()) {
        await cache.writePiece(piece);
        pieces += 1;
      }
    }
  });
  return { code, pieces };
}

/** Counts the present chunks, and how many of them contain correct data. */
async function compare(cache: PackCache): Promise<{ present: number; right: number }> {
  let present = 0;
  let right = 0;
  for (const pack of samples) {
    for (const chunk of presentOf(cache, pack)) {
      present += 1;
      const bytes = await cache.readChunks(pack.descriptor.id, chunk, 1);
      if (Buffer.compare(bytes, pack.chunk(chunk)) === 0) right += 1;
    }
  }
  return { present, right };
}

function presentOf(cache: PackCache, pack: SamplePack): number[] {
  const present = cache.present(pack.descriptor.id);
  return present ? [...chunksOf(present)] : [];
}

async function opened(options: Omit<CacheOptions, 'directory'>): Promise<DiskCache> {
  return await createDiskCache(deps, { directory: join(mount, 'cache'), ...large, ...options });
}

async function withReserve(): Promise<unknown> {
  let cache = await opened({ reserveBytes: 4 * 2 ** 20 });
  const filled = await fill(cache.packs);
  const stage = await cache.packs.stagePack();
  const staged = await codeOf(() => stage.append([samples[11]?.bytes ?? Buffer.of()]));
  await stage.discard();
  // These operations must succeed on a full cache, which is the purpose of the reserve.
  const kept = await codeOf(async () => {
    await cache.packs.sync();
    await cache.packs.pin([samples[0]?.descriptor.id ?? never()], 'golden');
  });
  const full = await compare(cache.packs);
  const evicted = await cache.packs.evict(4 * 2 ** 20);
  const again = await codeOf(() => cache.packs.writePiece((samples[0] ?? never()).piece(0)));
  await cache.close();
  cache = await opened({});
  const reopened = await compare(cache.packs);
  const { badChunks } = await cache.packs.verify();
  await cache.packs.unpin('golden');
  await cache.packs.evict(0);
  await cache.close();
  await rm(join(mount, 'cache'), { recursive: true });
  return { filled, staged, kept, full, evictedPacks: evicted.evictedPacks, again, reopened, badChunks };
}

/** Writes twice the disk's capacity, and reports how much space is left for other programs. */
async function withSpaceForOthers(): Promise<unknown> {
  const cache = await opened({ reserveBytes: 0, reserveFraction: 0.25 });
  const filled = await fill(cache.packs);
  const { bavail, blocks } = await statfs(mount);
  const { present, right } = await compare(cache.packs);
  const reference = cache.packs.reference(samples.map(({ descriptor }) => descriptor.id));
  const held = await fill(cache.packs); // now referenced, so they cannot be evicted
  reference.release();
  await cache.close();
  await rm(join(mount, 'cache'), { recursive: true });
  return {
    filled,
    hasSpaceForOthers: bavail >= 0.2 * blocks,
    isAllRight: present > 0 && present === right,
    held: held.code,
  };
}

/** Opens a cache on a disk that other programs have filled completely. */
async function onFullDisk(): Promise<unknown> {
  const ballast = join(mount, 'ballast');
  let cache = await opened({ reserveBytes: 0 });
  await fill(cache.packs);
  await cache.close();
  await fillRemainingSpace(ballast);
  cache = await opened({ reserveBytes: 0 });
  const { present, right } = await compare(cache.packs);
  const written = await codeOf(async () => {
    await cache.packs.addPack((samples[0] ?? never()).descriptor);
    await cache.packs.writePiece((samples[0] ?? never()).piece(0));
  });
  await cache.close();
  await rm(join(mount, 'cache'), { recursive: true });
  await rm(ballast);
  return { isAllRight: present === right, written };
}

async function withoutReserve(): Promise<unknown> {
  const ballast = join(mount, 'ballast');
  let cache = await opened({ reserveBytes: 0 });
  const filled = await fill(cache.packs);
  const synced = await codeOf(() => cache.packs.sync());
  const before = await compare(cache.packs);
  await fillRemainingSpace(ballast);
  // Add pins until writes to the index fail too.
  let pinned = 'done';
  let pins = 0;
  for (; pinned === 'done' && pins < 10_000; pins += 1) {
    pinned = await codeOf(() =>
      cache.packs.pin([(samples[11] ?? never()).descriptor.id], `${pins} ${'x'.repeat(1000)}`),
    );
  }
  const full = await compare(cache.packs);
  const evicted = await cache.packs.evict(before.present * 32 * 1024);
  const afterEviction = await compare(cache.packs);
  await rm(ballast);
  const [pinnedAgain, syncedAgain] = [
    await codeOf(() => cache.packs.pin([(samples[11] ?? never()).descriptor.id], 'after')),
    await codeOf(() => cache.packs.sync()),
  ];
  const writtenAgain = await codeOf(async () => {
    await cache.packs.addPack((samples[0] ?? never()).descriptor);
    await cache.packs.writePiece((samples[0] ?? never()).piece(3));
  });
  const atClose = await compare(cache.packs);
  await cache.close();
  cache = await opened({ reserveBytes: 0 });
  const reopened = await compare(cache.packs);
  const { badChunks } = await cache.packs.verify();
  const lostPins = pins - (await cache.packs.pins()).size;
  await cache.close();
  const evictedPacks = evicted.evictedPacks;
  return {
    filled,
    synced,
    before,
    pinned,
    full,
    evictedPacks,
    afterEviction,
    pinnedAgain,
    syncedAgain,
    writtenAgain,
    atClose,
    reopened,
    badChunks,
    lostPins,
  };
}

/** Writes a file until the disk is full. */
async function fillRemainingSpace(path: string): Promise<void> {
  const file = await open(path, 'w');
  try {
    for (let size = 2 ** 20; size > 0; size >>= 1) {
      while ((await codeOf(() => file.write(Buffer.alloc(size)))) === 'done');
    }
  } finally {
    await file.close();
  }
}

function never(): never {
  throw new Error('expected twelve sample packs');
}

console.log(
  JSON.stringify({
    withSpaceForOthers: await withSpaceForOthers(),
    onFullDisk: await onFullDisk(),
    withReserve: await withReserve(),
    withoutReserve: await withoutReserve(),
  }),
);
