import { expect, test } from 'vitest';
import { boundOf } from '../../src/index.ts';
import type { Storm } from '../../src/index.ts';
import { host, imageOf, stormOf } from '../storms.ts';

const packs: Storm['packs'] = [{ chunks: 100 }, { chunks: 100 }, { chunks: 50 }];
const images: Storm['images'] = [imageOf([0, 100]), imageOf([1, 100]), imageOf([0, 100], [2, 50])];

function ownMs(
  parts: Partial<Storm>,
  ...unshelves: readonly (readonly [host: number, image: number, atMs: number])[]
): readonly number[] {
  const hosts = [host(10), host(10), host(10)];
  const requested = unshelves.map(([at, image, atMs]) => ({ host: at, image, atMs }));
  return boundOf(stormOf({ hosts, packs, images, unshelves: requested, ...parts })).ownMs;
}
const fastOrigin: Partial<Storm> = { origin: { ...stormOf({}).origin, bytesPerSecond: Infinity } };

test("bounds a single unshelve by its missing chunks and the slower of the host's and the origin's link", () => {
  expect(ownMs({}, [0, 0, 500])).toEqual([10_000]);
  expect(ownMs({ hosts: [host(10, 5)] }, [0, 0, 500])).toEqual([20_000]);
  const holdings: Storm['holdings'] = [{ host: 0, run: { pack: 0, firstChunk: 0, chunkCount: 60 } }];
  expect(ownMs({ holdings }, [0, 0, 500])).toEqual([4000]);
});

test("splits a host's downlink between two unshelves while they overlap", () => {
  // The first unshelve runs alone for 5 s, then fetches its remaining 50 chunks at half rate in 10 s. By then, the
  // second has 50 of its 100 chunks left.
  expect(ownMs(fastOrigin, [0, 0, 0], [0, 1, 5000])).toEqual([15_000, 15_000]);
});

test('transfers data shared by two unshelves on the same host once, and makes both wait for it', () => {
  expect(ownMs(fastOrigin, [0, 0, 0], [0, 0, 5000])).toEqual([10_000, 5000]);
  expect(ownMs(fastOrigin, [0, 0, 0], [0, 0, 20_000])).toEqual([10_000, 0]);
  // Both unshelves need pack 0, and only the second needs pack 2. The packs share the downlink until pack 2 completes
  // at 10 s. Pack 0 then uses the full rate until 15 s, and both unshelves wait for it.
  expect(ownMs(fastOrigin, [0, 0, 0], [0, 2, 0])).toEqual([15_000, 15_000]);
});

test('transfers uncached data over the origin link once, in order of arrival', () => {
  expect(ownMs({}, [0, 0, 0], [1, 1, 1000])).toEqual([10_000, 19_000]);
  expect(ownMs({ hosts: [host(10), host(10, 100)] }, [0, 0, 0], [1, 0, 9000])).toEqual([10_000, 1000]);
  expect(ownMs({}, [0, 0, 0], [1, 1, 0])).toEqual([20_000, 20_000]);
});

test('does not queue an unshelve at the origin if a peer has its data cached', () => {
  const holdings: Storm['holdings'] = [{ host: 2, run: { pack: 1, firstChunk: 0, chunkCount: 100 } }];
  expect(ownMs({ holdings }, [0, 0, 0], [1, 1, 1000])).toEqual([10_000, 10_000]);
  expect(ownMs({ shelves: [{ host: 2, image: 1, atMs: 900 }] }, [0, 0, 0], [1, 1, 1000])).toEqual([10_000, 10_000]);
});

test('ignores an unshelve that arrives while its host is dead', () => {
  const faults: Storm['faults'] = [{ kind: 'kill', host: 0, atMs: 500 }];
  expect(ownMs({ faults }, [0, 0, 1000], [1, 1, 1000])).toEqual([0, 10_000]);
});
