import { createChunkSet, publicScope } from '@quarry/content';
import type { PackId, PackCache } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { createMemoryPackCache } from '@quarry/content/memory';
import { errorCode } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { modelImages, modelPacks, runSteps } from './image-model.ts';
import type { Action, ModelStep } from './image-model.ts';
import { temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

// Packs of 1 to 10 chunks. The second and third packs share chunks with the first.
const first = samplePack({ seed: 1, chunkCount: 10 });
const packs: readonly SamplePack[] = [
  first,
  samplePack({ seed: 2, chunkCount: 5, shared: [first.chunk(0), first.chunk(7)] }),
  samplePack({ seed: 3, chunkCount: 3, shared: [first.chunk(7)] }),
  samplePack({ seed: 4, chunkCount: 1 }),
];
const allDigests = Buffer.concat(packs.map(({ descriptor }) => descriptor.digests));

type Step =
  | { readonly kind: 'add' | 'stage'; readonly pack: number }
  | { readonly kind: 'write'; readonly pack: number; readonly piece: number; readonly mask: number }
  | { readonly kind: 'read'; readonly pack: number; readonly first: number; readonly count: number }
  | { readonly kind: 'drop'; readonly pack: number; readonly bits: number }
  | { readonly kind: 'evict'; readonly maxBytes: number }
  | { readonly kind: 'pin'; readonly pack: number; readonly reason: string }
  | { readonly kind: 'unpin'; readonly reason: string }
  | { readonly kind: 'sync' | 'reopen' };

const pack = fc.nat(packs.length - 1);
const reason = fc.constantFrom('a', 'b');
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('add'), pack }) },
  {
    weight: 6,
    arbitrary: fc.record({ kind: fc.constant('write'), pack, piece: fc.nat(2), mask: fc.integer({ min: 1, max: 15 }) }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('read'), pack, first: fc.nat(11), count: fc.integer({ min: 1, max: 4 }) }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('stage'), pack }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('drop'), pack, bits: fc.nat(0x3ff) }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('evict'), maxBytes: fc.nat(6000) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('pin'), pack, reason }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('unpin'), reason }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constantFrom('sync', 'reopen') }) },
) as fc.Arbitrary<Step>;

/** Returns a call's result or error code in a form that can be compared between two caches. */
async function outcome(call: () => Promise<unknown>): Promise<unknown> {
  try {
    const value = await call();
    return value instanceof Uint8Array ? Buffer.from(value).toString('hex') : value;
  } catch (error) {
    return { code: errorCode(error), isTypeError: error instanceof TypeError };
  }
}

function perform(cache: PackCache, step: Step): Promise<unknown> {
  return outcome(async () => {
    const sample = 'pack' in step ? (packs[step.pack] as SamplePack) : first;
    const { descriptor } = sample;
    if (step.kind === 'add') await cache.addPack(descriptor);
    else if (step.kind === 'write') await cache.writePiece(sample.piece(step.piece, step.mask));
    else if (step.kind === 'read') return await cache.readChunks(descriptor.id, step.first, step.count);
    else if (step.kind === 'drop') {
      const chunks = createChunkSet(descriptor.chunkCount);
      chunks.bits.set(Uint8Array.of(step.bits & 0xff, step.bits >> 8).subarray(0, chunks.bits.length));
      await cache.dropChunks(descriptor.id, chunks);
    } else if (step.kind === 'evict') return await cache.evict(step.maxBytes);
    else if (step.kind === 'pin') await cache.pin([descriptor.id], step.reason);
    else if (step.kind === 'unpin') await cache.unpin(step.reason);
    else if (step.kind === 'sync') await cache.sync();
    else if (step.kind === 'stage') {
      const stage = await cache.stagePack();
      await stage.append([sample.bytes]);
      await stage.finish(descriptor);
    }
    return undefined;
  });
}

async function stateOf(cache: PackCache): Promise<unknown> {
  const inventory = new Map(Array.from(cache.inventory(), ({ pack: id, present }) => [id, [...present.bits]]));
  const bytes: [PackId, unknown][] = [];
  for (const { descriptor } of packs) {
    for (let chunk = 0; chunk < descriptor.chunkCount; chunk += 1) {
      const present = cache.present(descriptor.id);
      if (!present || !((present.bits[chunk >> 3] ?? 0) & (1 << (chunk & 7)))) continue;
      // Reading marks a pack as used, so both caches must read in the same order.
      bytes.push([descriptor.id, await outcome(() => cache.readChunks(descriptor.id, chunk, 1))]);
    }
  }
  const found = await cache.findChunks(allDigests, { scopes: [publicScope], allowAbsent: true });
  const isFound = found.map((location) => location && isPresent(cache, location.pack, location.chunk));
  return { inventory, bytes, isFound, usage: cache.usage(), pins: await cache.pins() };
}

function isPresent(cache: PackCache, id: PackId, chunk: number): boolean {
  const bits = cache.present(id)?.bits;
  return bits !== undefined && ((bits[chunk >> 3] ?? 0) & (1 << (chunk & 7))) !== 0;
}

async function agree(steps: readonly Step[]): Promise<void> {
  const memory = createMemoryPackCache();
  // Allow only two open files and one cached descriptor, which forces the cache to keep reopening and reloading them.
  const temporary: TemporaryCache = await temporaryCache({ maxOpenFiles: 2, descriptorCacheBytes: 600 });
  try {
    for (const each of steps) {
      if (each.kind === 'reopen') await temporary.reopen();
      else expect(await perform(temporary.cache.packs, each), each.kind).toEqual(await perform(memory, each));
    }
    expect(await stateOf(temporary.cache.packs)).toEqual(await stateOf(memory));
    const report = await temporary.cache.packs.verify();
    expect(report).toMatchObject({ badChunks: [], strayFiles: [] });
    await temporary.reopen();
    expect(await stateOf(temporary.cache.packs)).toEqual(await stateOf(memory));
  } finally {
    await temporary.dispose();
  }
}

test('the disk cache matches the in-memory cache after any sequence of operations and restarts', async () => {
  await fc.assert(fc.property(fc.array(step, { minLength: 1, maxLength: 40, size: 'max' }), agree), {
    numRuns: 25,
  });
});

const image = fc.nat(modelImages.length - 1);
const modelPack = fc.nat(modelPacks.length - 1);
const kinds = <Kind extends Action['kind']>(...all: Kind[]) => fc.constantFrom(...all);
const action = fc.oneof<fc.WeightedArbitrary<Action>[]>(
  { weight: 8, arbitrary: fc.record({ kind: kinds('begin', 'link', 'download', 'download'), image }) },
  { weight: 5, arbitrary: fc.record({ kind: kinds('write', 'receive'), pack: modelPack, bits: fc.nat(0xfff) }) },
  { weight: 1, arbitrary: fc.record({ kind: kinds('drop'), pack: modelPack, bits: fc.nat(0xfff) }) },
  { weight: 1, arbitrary: fc.record({ kind: kinds('pin'), pack: modelPack }) },
  { weight: 3, arbitrary: fc.record({ kind: kinds('evict'), maxBytes: fc.constantFrom(0, 0, 1000, 4000) }) },
  { weight: 3, arbitrary: fc.record({ kind: kinds('nova-touches', 'nova-deletes'), file: fc.nat(3) }) },
  { weight: 5, arbitrary: fc.record({ kind: kinds('unpin', 'delete-snapshot', 'sync', 'restart') }) },
);
const crash = fc.oneof(
  { weight: 3, arbitrary: fc.constant(undefined) },
  { weight: 1, arbitrary: fc.record({ instant: fc.nat(24), losesUnsynced: fc.boolean() }) },
);

test('present chunks and linked image files stay intact and in place after random operations and crashes', async () => {
  const steps = fc.array<ModelStep>(fc.record({ action, crash }), { minLength: 1, maxLength: 24, size: 'max' });
  await fc.assert(fc.property(steps, runSteps), { numRuns: propertyRuns(60) });
});

test.each(modelImages.keys().toArray())(
  'survives a power failure at any point while downloading model image %i',
  async (at) => {
    const download = { kind: 'download', image: at } as const;
    for (let instant = 0; instant <= 30; instant += 1) {
      await runSteps([
        { action: { kind: 'write', pack: 0, bits: 0b10_0001 }, crash: undefined },
        { action: download, crash: { instant, losesUnsynced: true } },
        { action: download, crash: undefined },
      ]);
    }
  },
);

test.each([0, 1])('survives a power failure while deleting a private image, with pack %i pinned', async (pinned) => {
  const withoutCrash = (each: Action): ModelStep => ({ action: each, crash: undefined });
  for (let instant = 0; instant <= 10; instant += 1) {
    await runSteps([
      withoutCrash({ kind: 'download', image: 3 }), // this image's file contains chunks of pack 0
      withoutCrash({ kind: 'pin', pack: pinned }),
      withoutCrash({ kind: 'sync' }),
      { action: { kind: 'delete-snapshot' }, crash: { instant, losesUnsynced: true } },
      withoutCrash({ kind: 'delete-snapshot' }),
    ]);
  }
});
