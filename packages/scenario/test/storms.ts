import type { Storm, StormHost } from '../src/index.ts';

/** Tests specify rates in chunks per second, so that the expected results are round numbers. */
export const chunkBytes: number = 64 * 1024;

export function host(up: number, down: number = up, zone = 0): StormHost {
  return {
    name: 'h',
    zone,
    upBytesPerSecond: up * chunkBytes,
    downBytesPerSecond: down * chunkBytes,
    diskWriteBytesPerSecond: Infinity,
  };
}

/**
 * Builds a `Storm` from the given fields. By default, it is empty and has one seeder that sends 10 chunks per second.
 */
export function stormOf(parts: Partial<Storm>): Storm {
  return {
    name: 'test',
    about: 'test',
    seed: 1,
    hosts: [],
    zones: [{ name: 'z0', upBytesPerSecond: Infinity, downBytesPerSecond: Infinity }],
    origin: {
      bytesPerSecond: 10 * chunkBytes,
      seeders: 1,
      isReadable: false,
      readDelayMs: 0,
      budgetBytesPerSecond: Infinity,
      budgetReads: Infinity,
    },
    control: { hopMs: 0, verifyMs: 0, jitterMs: 0 },
    packs: [],
    images: [],
    unshelves: [],
    shelves: [],
    holdings: [],
    faults: [],
    limitMs: Infinity,
    ...parts,
  };
}

/** Builds an image from the first `chunks` chunks of each listed pack. */
export function imageOf(...runs: readonly (readonly [pack: number, chunks: number])[]): Storm['images'][number] {
  return { name: 'image', runs: runs.map(([pack, chunkCount]) => ({ pack, firstChunk: 0, chunkCount })) };
}
