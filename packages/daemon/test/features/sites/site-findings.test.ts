import { expect, test } from 'vitest';
import { checkLocalStores, compareSites, type Site } from '../../../src/features/sites/site-findings.ts';

const CENTRAL = 'https://central:9292';
const siteWith = (stores: readonly string[], localStores: readonly string[]): Site => ({
  glance: CENTRAL,
  stores: stores.map((id, index) => ({ id, isDefault: index === 0 })),
  localStores: [...localStores],
});

test.for([
  ['https://edge:9292', ['a', 'b'], [], 'warning'],
  ['https://edge:9292', ['a', 'b'], ['a'], 'warning'],
  ['https://edge:9292', ['a', 'b'], ['a', 'b'], undefined],
  ['https://internal:9292', ['a'], [], undefined],
  ['https://internal:9292', [], [], undefined],
  ['https://CENTRAL:9292/v2/', ['a', 'b'], [], undefined],
] as const)('a host that uses %s, with the stores %j and watch.stores = %j, reports %s', ([url, all, local, level]) => {
  expect(compareSites(url, 'controller', siteWith(all, local))[0]?.level).toBe(level);
});

test.for([
  [['a', 'b'], [], undefined],
  [['a', 'b'], ['b'], 'warning'],
  [['a', 'b'], ['a'], undefined],
  [['a'], [], undefined],
] as const)('a seeder with the stores %j and watch.stores = %j reports %s', ([all, local, level]) => {
  expect(checkLocalStores(siteWith(all, local))[0]?.level).toBe(level);
});
