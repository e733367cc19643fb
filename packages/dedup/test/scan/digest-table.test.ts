import { createSeededRandom } from '@quarry/runtime';
import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { createDigestTable } from '../../src/scan/scan-tally.ts';
import type { DigestTable } from '../../src/scan/scan-tally.ts';

interface Image {
  readonly dedupScope: number;
  readonly chunks: readonly number[];
}

/** Use few distinct chunks, so that images and projects overlap. Chunk n is n + 1 bytes long. */
const images = fc.array(fc.record({ dedupScope: fc.nat(3), chunks: fc.array(fc.nat(15), { maxLength: 12 }) }), {
  maxLength: 8,
});

function addAll(table: DigestTable, store: readonly Image[]): void {
  for (const [number, { chunks }] of store.entries()) for (const chunk of chunks) table.add(chunk, chunk + 1, number);
}

/**
 * A naive reference implementation of the sharing rule: chunks of a public image can be shared with every image, and
 * other chunks cannot be shared at all.
 */
function cachedBy(store: readonly Image[]): string[] {
  const publicChunks = new Set(store.flatMap(({ dedupScope, chunks }) => (dedupScope === 0 ? chunks : [])));
  const holders = new Map<string, Set<number>>();
  for (const [number, { chunks }] of store.entries()) {
    for (const chunk of chunks) {
      const key = `${chunk} in ${publicChunks.has(chunk) ? 'public' : number}`;
      holders.set(key, (holders.get(key) ?? new Set()).add(number));
    }
  }
  return [...holders].map(([key, of]) => `${Number(key.split(' ')[0]) + 1} bytes in ${of.size}`).toSorted();
}

describe('digest table', () => {
  test('counts a public chunk once and a private chunk once per image, regardless of image order', () => {
    fc.assert(
      fc.property(images, (store) => {
        const table = createDigestTable(1000, (i) => store[i]?.dedupScope ?? 0);
        addAll(table, store);
        const found = [...table.entries()].map((entry) => `${entry.bytes} bytes in ${entry.images}`);
        expect(found.toSorted()).toEqual(cachedBy(store));
      }),
    );
  });

  test('flags the duplicate chunks that projects are not allowed to share', () => {
    const store = [
      { dedupScope: 1, chunks: [5, 6] },
      { dedupScope: 2, chunks: [5, 7] },
      { dedupScope: 3, chunks: [5, 8] },
      { dedupScope: 0, chunks: [7] },
    ];
    const table = createDigestTable(1000, (i) => store[i]?.dedupScope ?? 0);
    addAll(table, store);
    const duplicates = [...table.entries()].filter(({ isPrivateDuplicate }) => isPrivateDuplicate);
    expect(duplicates.map(({ bytes }) => bytes)).toEqual([6, 6]);
  });

  test('stays within its size limit by sampling, and produces unbiased estimates', () => {
    const random = createSeededRandom(7);
    const counts: number[] = [];
    for (let run = 0; run < 200; run += 1) {
      const table = createDigestTable(64, () => 0);
      const digests = Array.from({ length: 1000 }, () => Math.floor(random.next() * 2 ** 32));
      for (const image of [0, 1]) for (const digest of digests) table.add(digest, 100, image);
      const kept = [...table.entries()];
      expect(kept.length).toBeLessThanOrEqual(64);
      expect(kept.every((entry) => entry.images === 2 && entry.bytes === 100)).toBe(true);
      counts.push(kept.length * 2 ** table.level);
    }
    const mean = counts.reduce((sum, count) => sum + count, 0) / counts.length;
    expect(mean).toBeGreaterThan(950);
    expect(mean).toBeLessThan(1050);
  });
});
