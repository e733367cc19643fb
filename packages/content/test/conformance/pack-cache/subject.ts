import { afterEach, expect } from 'vitest';
import type { PackId } from '../../../src/ids.ts';
import type { PackCache } from '../../../src/ports/pack-cache.ts';
import { samplePack } from '../sample-pack.ts';
import type { SamplePack, SamplePackOptions } from '../sample-pack.ts';

/** An open, initially empty cache under test. */
export interface PackCacheSubject {
  readonly cache: PackCache;
  /** Closes the cache and reopens it with the same data. Omitted if the cache is not persistent. */
  readonly reopen?: () => Promise<PackCache>;
  /**
   * Corrupts one byte of a present chunk without going through the cache. Omitted if the implementation does not allow
   * this.
   */
  readonly damage?: (pack: PackId, chunk: number) => Promise<void>;
  /** Closes the cache and removes its files. */
  dispose(): Promise<void>;
}

export interface PackCacheHarness {
  readonly create: () => Promise<PackCacheSubject>;
  readonly capabilities: {
    /** Whether written data persists when the cache is reopened. */
    readonly isDurable: boolean;
    /** Whether `damage` works for this cache. */
    readonly isDamageable: boolean;
  };
}

export interface SuiteContext {
  /** Returns a new cache for this test, and disposes of it after the test. */
  readonly subject: () => Promise<PackCacheSubject>;
  readonly open: () => Promise<PackCache>;
}

export function createSuiteContext(harness: PackCacheHarness): SuiteContext {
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

/** Adds a sample pack and writes all of its pieces. */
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
