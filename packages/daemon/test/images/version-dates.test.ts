import { imageRef } from '@quarry/content';
import fc from 'fast-check';
import { expect, test } from 'vitest';
import { createVersionDates } from '../../src/images/version-dates.ts';

const entry = (version: string, publishedAtMs: number) => ({ version, record: { ref: imageRef('a'), publishedAtMs } });
const times = fc.integer({ min: 0, max: 5000 });

test('seeders that sign the same content later, or that leave, do not change its date', () => {
  const later = fc.array(fc.array(fc.integer({ min: 1000, max: 1e6 }), { minLength: 1 }));
  const check = fc.property(later, (lists) => {
    const withDates = createVersionDates();
    for (const list of [[5000, 1000], ...lists])
      expect(withDates(list.map((atMs) => entry('v1', atMs)))[0]?.modifiedAtMs).toBe(1000);
  });
  fc.assert(check);
});

test('a new version has a later second than the version that it replaces', () => {
  const check = fc.property(fc.array(fc.tuple(fc.constantFrom('v1', 'v2', 'v3'), times)), (lists) => {
    const withDates = createVersionDates();
    let last = { version: '', second: -1 };
    for (const [version, atMs] of lists) {
      const second = Math.floor((withDates([entry(version, atMs)])[0]?.modifiedAtMs ?? 0) / 1000);
      if (version !== last.version) expect(second).toBeGreaterThan(last.second);
      last = { version, second };
    }
  });
  fc.assert(check);
});
