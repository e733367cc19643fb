import { afterEach, expect } from 'vitest';
import type { PackId } from '../../../src/ids.ts';
import type { PackStore } from '../../../src/ports/pack-store.ts';
import { samplePack } from '../sample-pack.ts';
import type { SamplePack, SamplePackOptions } from '../sample-pack.ts';

/** An empty, open store. */
export interface PackStoreSubject {
  readonly store: PackStore;
  /** Closes the store and opens it again with its data. Absent if the store keeps no data. */
  readonly reopen?: () => Promise<PackStore>;
  /** Changes a byte of a present chunk without the store's knowledge. Absent if that is impossible. */
  readonly damage?: (pack: PackId, chunk: number) => Promise<void>;
  /** Closes the store and removes its files. */
  dispose(): Promise<void>;
}

export interface PackStoreHarness {
  readonly create: () => Promise<PackStoreSubject>;
  readonly capabilities: {
    /** Whether written data is still there after the store is opened again. */
    readonly isDurable: boolean;
    /** Whether `damage` works for this store. */
    readonly isDamageable: boolean;
  };
}

export interface Laws {
  /** Returns a new store for this test, and disposes of it after the test. */
  readonly subject: () => Promise<PackStoreSubject>;
  readonly open: () => Promise<PackStore>;
}

export function lawsOf(harness: PackStoreHarness): Laws {
  const subjects: PackStoreSubject[] = [];
  afterEach(async () => {
    for (const subject of subjects.splice(0)) await subject.dispose();
  });
  const subject = async (): Promise<PackStoreSubject> => {
    const created = await harness.create();
    subjects.push(created);
    return created;
  };
  return { subject, open: async () => (await subject()).store };
}

/** Adds a pack and writes all of it. */
export async function addWhole(store: PackStore, options: SamplePackOptions): Promise<SamplePack> {
  const pack = samplePack(options);
  await store.addPack(pack.descriptor);
  for (const piece of pack.pieces()) await store.writePiece(piece);
  return pack;
}

export async function expectCode(promise: Promise<unknown>, code: string): Promise<void> {
  await expect(promise).rejects.toMatchObject({ code });
}

export function expectBytes(actual: Uint8Array, expected: Uint8Array): void {
  expect(Buffer.compare(actual, expected), 'the bytes differ').toBe(0);
}

export function knownIds(store: PackStore): PackId[] {
  return [...store.inventory()].map(({ pack }) => pack).sort();
}
