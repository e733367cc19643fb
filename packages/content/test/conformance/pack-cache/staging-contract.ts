import { expect, test } from 'vitest';
import { countChunks, isEmpty } from '../../../src/chunk-set.ts';
import { publicScope } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { digestsOf, samplePack } from '../sample-pack.ts';
import type { SamplePack } from '../sample-pack.ts';
import { expectBytes, expectCode, knownIds } from './subject.ts';
import type { SuiteContext } from './subject.ts';

export function stagingTests({ open }: SuiteContext): void {
  test('turns a finished stage into a pack with every chunk present', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.run(0, 3), pack.run(3, 1)]);
    await stage.append([pack.run(4, 7)]);
    await stage.finish(pack.descriptor);
    await expectWhole(cache, pack);
    expect(cache.usage()).toMatchObject({ packs: 1, presentBytes: pack.bytes.length, pinnedPacks: 0 });
    expect(await cache.findChunks(digestsOf(pack, [10]), { scopes: [publicScope] })).toEqual([
      { pack: pack.descriptor.id, chunk: 10 },
    ]);
  });

  test('stores overlapping appends in call order', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1, chunkCount: 40, chunkBytes: (chunk) => (chunk % 2 === 0 ? 9000 : 3) });
    const stage = await cache.stagePack();
    const appends = Array.from({ length: 40 }, (_, chunk) => stage.append([pack.chunk(chunk)]));
    await stage.finish(pack.descriptor);
    await Promise.all(appends);
    await expectWhole(cache, pack);
  });

  test('hides staged data until the stage is finished', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.bytes]);
    expect(knownIds(cache)).toEqual([]);
    expect(cache.usage()).toMatchObject({ packs: 0, presentBytes: 0, pinnedPacks: 0 });
    await expectCode(cache.readChunks(pack.descriptor.id, 0, 1), 'CACHE_PACK_UNKNOWN');
    await stage.discard();
  });

  test('fills several stages concurrently', async () => {
    const cache = await open();
    const packs = [1, 2, 3].map((seed) => samplePack({ seed }));
    const stages = await Promise.all(packs.map(() => cache.stagePack()));
    for (let chunk = 0; chunk < 11; chunk += 1) {
      await Promise.all(stages.map((stage, i) => stage.append([packs[i]?.chunk(chunk) ?? new Uint8Array()])));
    }
    await Promise.all(
      stages.map((stage, i) => stage.finish(packs[i]?.descriptor ?? samplePack({ seed: 0 }).descriptor)),
    );
    for (const pack of packs) await expectWhole(cache, pack);
  });

  test('notifies listeners once per piece when a stage is finished', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const notified: (readonly [string, number, number])[] = [];
    cache.onPresent((...event) => notified.push(event));
    const stage = await cache.stagePack();
    await stage.append([pack.bytes]);
    expect(notified).toEqual([]);
    await stage.finish(pack.descriptor);
    expect(notified).toEqual([0b1111, 0b1111, 0b111].map((mask, piece) => [pack.descriptor.id, piece, mask]));
  });

  test.for([
    ['known but empty', []],
    ['partially present', [1]],
    ['fully present', [0, 1, 2]],
  ] as const)('marks all chunks present when a stage finishes for a pack that is already %s', async ([, pieces]) => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const reference = cache.reference([pack.descriptor.id]);
    for (const piece of pieces) await cache.writePiece(pack.piece(piece));
    const notified: number[] = [];
    cache.onPresent((_, piece) => notified.push(piece));
    const stage = await cache.stagePack();
    await stage.append([pack.bytes]);
    await stage.finish(pack.descriptor);
    reference.release();
    await expectWhole(cache, pack);
    expect(cache.usage().presentBytes).toBe(pack.bytes.length);
    expect(notified).toEqual([0, 1, 2].filter((piece) => !(pieces as readonly number[]).includes(piece)));
  });

  test('allows two stages of the same pack to finish concurrently while its pieces are being written', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    await cache.addPack(pack.descriptor);
    const stages = await Promise.all([cache.stagePack(), cache.stagePack()]);
    for (const stage of stages) await stage.append([pack.bytes]);
    const writes = pack.pieces().map((piece) => cache.writePiece(piece));
    await Promise.all([...stages.map((stage) => stage.finish(pack.descriptor)), ...writes]);
    await expectWhole(cache, pack);
    expect(cache.usage().presentBytes).toBe(pack.bytes.length);
  });
}

/** Tests for stages that fail, are discarded, or outlive the cache. */
export function stageEndTests({ open }: SuiteContext): void {
  test.for([-1, 1])("rejects and discards a stage whose size differs from the pack's by %d byte", async (more) => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([Buffer.concat([pack.bytes, Buffer.of(7)]).subarray(0, pack.bytes.length + more)]);
    await expectCode(stage.finish(pack.descriptor), 'CACHE_STAGE_MISMATCH');
    expect(knownIds(cache)).toEqual([]);
    await expectCode(stage.append([Buffer.of(7)]), 'CACHE_STAGE_MISMATCH');
    await stage.discard();
  });

  test('rejects every later call except discard after an append fails', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.run(0, 4)]);
    const reason = new Error('no longer wanted');
    await expect(stage.append([pack.run(4, 7)], { signal: AbortSignal.abort(reason) })).rejects.toBe(reason);
    await expect(stage.append([pack.run(4, 7)])).rejects.toBe(reason);
    await expect(stage.finish(pack.descriptor)).rejects.toBe(reason);
    await stage.discard();
    expect(knownIds(cache)).toEqual([]);
  });

  test('leaves no files behind when a stage is discarded, and allows discarding twice', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.bytes]);
    await stage.discard();
    await stage.discard();
    expect(knownIds(cache)).toEqual([]);
    await expect(stage.append([pack.bytes])).rejects.toThrow(TypeError);
    await expect(stage.finish(pack.descriptor)).rejects.toThrow(TypeError);
    expect((await cache.verify()).strayFiles).toEqual([]);
  });

  test('keeps the pack when a stage is discarded after it was finished', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.bytes]);
    await stage.finish(pack.descriptor);
    await stage.discard();
    await expectWhole(cache, pack);
  });

  test('allows the caller to reuse its buffers after an append resolves', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const buffer = Buffer.from(pack.bytes);
    const stage = await cache.stagePack();
    await stage.append([buffer]);
    buffer.fill(0xff);
    await stage.finish(pack.descriptor);
    await expectWhole(cache, pack);
  });

  test('allows only discard on a stage that was open when the cache closed', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    const stage = await cache.stagePack();
    await stage.append([pack.run(0, 1)]);
    await cache.close();
    await expectCode(stage.append([pack.run(1, 10)]), 'CACHE_CLOSED');
    await expectCode(stage.finish(pack.descriptor), 'CACHE_CLOSED');
    await stage.discard();
  });

  test('allows a staged pack to be evicted and staged again', async () => {
    const cache = await open();
    const pack = samplePack({ seed: 1 });
    for (let round = 0; round < 2; round += 1) {
      const stage = await cache.stagePack();
      await stage.append([pack.bytes]);
      await stage.finish(pack.descriptor);
      await expectWhole(cache, pack);
      await cache.evict(0);
      expect(knownIds(cache)).toEqual([]);
    }
  });
}

async function expectWhole(cache: PackCache, pack: SamplePack): Promise<void> {
  const { id, chunkCount } = pack.descriptor;
  const present = cache.present(id);
  expect(present && !isEmpty(present) && countChunks(present)).toBe(chunkCount);
  expectBytes(await cache.readChunks(id, 0, chunkCount), pack.bytes);
}
