import { TOMBSTONE_MS } from '@quarry/content';
import type { ImageLocator } from '@quarry/content';
import { expect, test } from 'vitest';
import { createTombstoneTable } from '../src/images/image-tables.ts';
import type { Session } from '../src/service.ts';

const HOUR_MS = 3_600_000;

test("the tracker stores only a seeder's tombstones of the last day, however long it runs", () => {
  const table = createTombstoneTable();
  const seeder = { peer: 'seeder', role: 'seeder' } as Session;
  const locators = Array.from({ length: 72 }, (_, hour) => `image-${hour}` as ImageLocator);
  for (const [hour, locator] of locators.entries()) {
    table.add(seeder, { locator, signed: Uint8Array.of(hour) }, hour * HOUR_MS);
    table.expire(hour * HOUR_MS);
  }
  const stored = locators.filter((locator) => table.find(locator).length > 0);
  expect(stored).toEqual(locators.slice(-TOMBSTONE_MS / HOUR_MS));
});
