import { expect, test } from 'vitest';
import type { AbortOptions } from '@quarry/runtime';
import { createChunkSet } from '../../../src/chunk-set.ts';
import { publicScope } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { samplePack } from '../sample-pack.ts';
import { addWhole, expectBytes, expectCode } from './subject.ts';
import type { SuiteContext } from './subject.ts';

const pack = samplePack({ seed: 1 });
const { id } = pack.descriptor;

/** The asynchronous methods that accept an abort signal. */
const calls: Readonly<Record<string, (cache: PackCache, options: AbortOptions) => Promise<unknown>>> = {
  addPack: (cache, options) => cache.addPack(pack.descriptor, options),
  findPack: (cache, options) => cache.findPack(id, options),
  findChunks: (cache, options) =>
    cache.findChunks(pack.descriptor.digests, { scopes: [publicScope], signal: options.signal }),
  writePiece: (cache, options) => cache.writePiece(pack.piece(0), options),
  stagePack: (cache, options) => cache.stagePack(options),
  readChunks: (cache, options) => cache.readChunks(id, 0, 1, options),
  evict: (cache, options) => cache.evict(0, options),
  discard: (cache, options) => cache.discard([id], options),
  verify: (cache, options) => cache.verify(options),
  dropChunks: (cache, options) => cache.dropChunks(id, createChunkSet(11), options),
};
const callsWithoutSignal: Readonly<Record<string, (cache: PackCache) => Promise<unknown>>> = {
  sync: (cache) => cache.sync(),
  pin: (cache) => cache.pin([id], 'golden'),
  unpin: (cache) => cache.unpin('golden'),
  pins: (cache) => cache.pins(),
};
/** The synchronous methods, which do no disk I/O. */
const memoryCalls: Readonly<Record<string, (cache: PackCache) => unknown>> = {
  inventory: (cache) => cache.inventory(),
  present: (cache) => cache.present(id),
  readable: (cache) => cache.readable(id),
  reference: (cache) => cache.reference([id]),
  usage: (cache) => cache.usage(),
  onPresent: (cache) => cache.onPresent(() => {}),
  onAbsent: (cache) => cache.onAbsent(() => {}),
};

export function stateTests({ open }: SuiteContext): void {
  test.for(Object.entries({ ...calls, ...callsWithoutSignal }))('%s rejects after close', async ([, call]) => {
    const cache = await open();
    await addWhole(cache, { seed: 1 });
    await cache.close();
    await expectCode(call(cache, {}), 'CACHE_CLOSED');
  });

  test.for(Object.entries(memoryCalls))('%s throws after close', async ([, call]) => {
    const cache = await open();
    await cache.close();
    expect(() => call(cache)).toThrow(expect.objectContaining({ code: 'CACHE_CLOSED' }));
  });

  test.for(Object.entries({ ...calls, ...callsWithoutSignal }))(
    '%s rejects as soon as close has been called',
    async ([, call]) => {
      const cache = await open();
      await addWhole(cache, { seed: 1 });
      const closing = cache.close();
      await expectCode(call(cache, {}), 'CACHE_CLOSED');
      await closing;
    },
  );

  test('completes in-flight calls before closing', async () => {
    const cache = await open();
    await cache.addPack(pack.descriptor);
    await cache.writePiece(pack.piece(0));
    const read = cache.readChunks(id, 0, 4);
    const write = cache.writePiece(pack.piece(1));
    await cache.close();
    expectBytes(await read, pack.run(0, 4));
    await write;
  });

  test('allows closing twice, and releasing a reference after close', async () => {
    const cache = await open();
    const reference = cache.reference([id]);
    await Promise.all([cache.close(), cache.close()]);
    await cache.close();
    reference.release();
  });

  test.for(Object.entries(calls))(
    '%s rejects with the abort reason if the signal is already aborted',
    async ([, call]) => {
      const cache = await open();
      await addWhole(cache, { seed: 1 });
      const reason = new Error('no longer wanted');
      await expect(call(cache, { signal: AbortSignal.abort(reason) })).rejects.toBe(reason);
      expectBytes(await cache.readChunks(id, 0, 11), pack.bytes);
    },
  );

  test('syncs, evicts, verifies and lists an empty cache without errors', async () => {
    const cache = await open();
    await cache.sync();
    expect(await cache.evict(0)).toEqual({ evictedPacks: 0, evictedBytes: 0, keptBytes: 0, protectedBytes: 0 });
    expect(await cache.verify()).toEqual({
      packs: 0,
      checkedChunks: 0,
      checkedBytes: 0,
      badChunks: [],
      strayFiles: [],
    });
    expect(await cache.pins()).toEqual(new Map());
    expect(cache.usage()).toMatchObject({ packs: 0, presentBytes: 0, pinnedPacks: 0 });
  });
}
