// Runs random cache operations until killed, and prints the state that must survive a crash:
//   durable <id>:<hex bitmap> …   a sync has completed; printed before any further operation
//   absent <id>                   chunks of this pack are about to be dropped
//   discarded <id>                this pack must not reappear unless an `adding` line follows
//   adding <id>                   this pack is about to be added again
// Arguments: cache directory, random seed.
import { rmSync, writeSync } from 'node:fs';
import { flushCompileCache } from 'node:module';
import { addRun, createChunkSet } from '@quarry/content';
import type { PackId } from '@quarry/content';
import { samplePack } from '@quarry/content/sample-pack';
import { createSeededRandom, silentLogger, systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import { sampleImage } from '../sample-image.ts';
import { crashPackOptions, CRASH_PACKS } from './crash-packs.ts';

const [directory = '', seed = ''] = process.argv.slice(2);
const random = createSeededRandom(Number(seed));
const below = (limit: number): number => Math.floor(random.next() * limit);
const print = (line: string): void => void writeSync(1, `${line}\n`);

const { packs: cache } = await createDiskCache(
  { clock: systemClock, logger: silentLogger },
  {
    directory,
    syncBytes: 256 * 1024,
    syncDelayMs: 20,
    recencyDelayMs: 5,
    maxOpenFiles: 4,
    descriptorCacheBytes: 10_000,
  },
);
cache.onAbsent((id) => print(`absent ${id}`));
const samples = Array.from({ length: CRASH_PACKS }, (_, i) => samplePack(crashPackOptions(i)));
const discarded = new Set<PackId>();
const reportAdding = (id: PackId): void => {
  if (discarded.delete(id)) print(`adding ${id}`);
};
let reference = cache.reference([]);
flushCompileCache(); // this process is killed, so it cannot flush on exit
print('open');

for (;;) {
  const pack = samples[below(samples.length)];
  if (!pack) continue;
  const { id, pieceCount, chunkCount } = pack.descriptor;
  const roll = below(100);
  if (roll < 6) {
    const packs = samples.slice(0, 2 + below(2));
    // The image omits the first chunk of each pack.
    const image = sampleImage(
      `image-${packs.length}`,
      packs.map((each) => [each, 1, each.descriptor.chunkCount - 1]),
    );
    for (const { descriptor } of packs) {
      reportAdding(descriptor.id);
      await cache.addPack(descriptor);
    }
    await cache.beginImage(image);
    print('began an image');
    if (random.next() < 0.5) continue;
    for (const each of packs) for (const piece of each.pieces()) await cache.writePiece(piece);
    const file = await cache.linkImage(image);
    if (random.next() < 0.8) rmSync(file);
    print('linked an image');
  } else if (roll < 70) {
    reportAdding(id);
    await cache.addPack(pack.descriptor);
    const pieces = Array.from({ length: 4 }, () => below(pieceCount));
    await Promise.all(
      pieces.map((piece) => {
        const whole = pack.piece(piece).mask;
        const mask = random.next() < 0.5 ? whole : whole & (1 + below(15)) || whole;
        return cache.writePiece(pack.piece(piece, mask));
      }),
    );
    print('wrote');
  } else if (roll < 80) {
    const before = [...cache.inventory()].map(
      ({ pack: known, present }) => `${known}:${Buffer.from(present.bits).toString('hex')}`,
    );
    await cache.sync();
    print(`durable ${before.join(' ')}`);
  } else if (roll < 86) {
    const stage = await cache.stagePack();
    await stage.append([pack.bytes.subarray(0, 5000), pack.bytes.subarray(5000)]);
    reportAdding(id);
    if (random.next() < 0.8) await stage.finish(pack.descriptor);
    print('staged');
  } else if (roll < 92) {
    const dropped = createChunkSet(chunkCount);
    addRun(dropped, below(chunkCount - 4), 4);
    await cache.dropChunks(id, dropped);
    print('dropped');
  } else if (roll < 94) {
    reference.release();
    reference = cache.reference(random.next() < 0.5 ? [id] : []);
    await cache.unpin(`reason ${below(3)}`);
    const ids = samples.slice(below(samples.length)).map(({ descriptor }) => descriptor.id);
    const { pinnedPacks } = await cache.discard(ids);
    for (const gone of ids.filter((each) => !pinnedPacks.includes(each))) {
      discarded.add(gone);
      print(`discarded ${gone}`);
    }
  } else if (roll < 97) {
    await cache.evict(cache.usage().presentBytes >> 1);
    print('evicted');
  } else await cache.pin([id], `reason ${below(3)}`);
}
