import { afterEach, expect } from 'vitest';
import type { PackId } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { samplePack } from '../sample-pack.ts';
import type { SamplePack, SamplePackOptions } from '../sample-pack.ts';

/** An empty, open cache. */
export interface PackCacheSubject {
  readonly cache: PackCache;
  /** Closes the cache and opens it again with its data. Absent if the cache keeps no data. */
  readonly reopen?: () => Promise<PackCache>;
  /** Changes a byte of a present chunk without the cache's knowledge. Absent if that is impossible. */
  readonly damage?: (pack: PackId, chunk: number) => Promise<void>;
  /** Closes the cache and removes its files. */
  dispose(): Promise<void>;
}

export interface PackCacheHarness {
  readonly create: () => Promise<PackCacheSubject>;
  readonly capabilities: {
    /** Whether written data is still there after the cache is opened again. */
    readonly isDurable: boolean;
    /** Whether `damage` works for this cache. */
    readonly isDamageable: boolean;
  };
}

export interface Laws {
  /** Returns a new cache for this test, and disposes of it after the test. */
  readonly subject: () => Promise<PackCacheSubject>;
  readonly open: () => Promise<PackCache>;
}

export function lawsOf(harness: PackCacheHarness): Laws {
  const subjects: PackCacheSubject[] = [];
  afterEach(async () => {
    for (const subject of subjects.splice(0)) await subject.dispose();
  });
  const subject = async (): Promise<PackCacheSubject> => {
    const created = await harness.create();
    subjects.push(created);
    return created;
  };
  return { subject, open: async () => (await subject()).cache };
}

/** Adds a pack and writes all of it. */
export async function addWhole(cache: PackCache, options: SamplePackOptions): Promise<SamplePack> {
  const pack = samplePack(options);
  await cache.addPack(pack.descriptor);
  for (const piece of pack.pieces()) await cache.writePiece(piece);
  return pack;
}

export async function expectCode(promise: Promise<unknown>, code: string): Promise<void> {
  await expect(promise).rejects.toMatchObject({ code });
}

export function expectBytes(actual: Uint8Array, expected: Uint8Array): void {
  expect(Buffer.compare(actual, expected), 'the bytes differ').toBe(0);
}

export function knownIds(cache: PackCache): PackId[] {
  return [...cache.inventory()].map(({ pack }) => pack).sort();
}
