import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { groupByVersion, versionLines } from '../../src/common/host-versions.ts';

const LATEST_FIRST = [
  '1.0.0',
  '0.10.0',
  '0.10.0-rc.10',
  '0.10.0-rc.2',
  '0.9.1+20270101',
  '0.9.1+20261231',
  '0.9.0',
  '',
];

test('marks every version except the latest as outdated, regardless of the order of the hosts', async () => {
  await fc.assert(
    fc.property(fc.shuffledSubarray(LATEST_FIRST), (versions) => {
      const groups = groupByVersion(versions.map((version) => ({ host: 'a', version })));
      expect(groups.map(({ version, isBehind }) => [version, isBehind])).toEqual(
        LATEST_FIRST.filter((one) => versions.includes(one)).map((version, index) => [version, index > 0]),
      );
    }),
  );
});

test('lists only the first five outdated hosts by name', () => {
  const hosts = Array.from({ length: 100 }, (_, index) => ({ host: `c${index}`, version: index ? '0.1.0' : '0.2.0' }));
  expect(versionLines(groupByVersion(hosts))).toEqual([
    '0.2.0 on 1 host',
    '0.1.0 on 99 hosts, outdated: c1, c2, c3, c4, c5 and 94 more',
  ]);
});
