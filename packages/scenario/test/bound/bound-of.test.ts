import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { awaitedUnshelves, boundOf } from '../../src/index.ts';
import type { Storm } from '../../src/index.ts';
import { chunkBytes, host, imageOf, stormOf } from '../storms.ts';

const allAtOnce = (count: number, image = 0): Storm['unshelves'] =>
  Array.from({ length: count }, (_, i) => ({ host: i, image, atMs: 0 }));

describe('boundOf', () => {
  test('computes the lower bound for a single image as max(F/u_origin, F/d_node, N·F/(u_origin + Σ u_node))', async () => {
    const rate = fc.integer({ min: 1, max: 1000 });
    const nodes = fc.array(fc.record({ up: rate, down: rate }), { minLength: 1, maxLength: 12 });
    await fc.assert(
      fc.property(nodes, rate, fc.integer({ min: 1, max: 4096 }), (links, originRate, chunks) => {
        const storm = stormOf({
          hosts: links.map(({ up, down }) => host(up, down)),
          packs: [{ chunks }],
          images: [imageOf([0, chunks])],
          unshelves: allAtOnce(links.length),
        });
        const origin = { ...storm.origin, bytesPerSecond: originRate * chunkBytes };
        const { boundMs, parts, uniqueBytes } = boundOf({ ...storm, origin });
        const uplinks = links.reduce((sum, { up }) => sum + up, originRate);
        const slowest = Math.min(...links.map(({ down }) => down));
        const expected = Math.max(chunks / originRate, chunks / slowest, (links.length * chunks) / uplinks) * 1000;
        expect(boundMs / expected).toBeCloseTo(1, 9);
        expect(parts.originMs / ((chunks / originRate) * 1000)).toBeCloseTo(1, 9);
        expect(uniqueBytes).toBe(chunks * chunkBytes);
      }),
    );
  });

  test('counts data shared by several images only once at the origin and once per host', () => {
    const storm = stormOf({
      hosts: [host(20), host(20)],
      packs: [{ chunks: 100 }, { chunks: 10 }, { chunks: 30 }],
      images: [imageOf([0, 100], [1, 10]), imageOf([0, 100], [2, 30])],
      unshelves: [
        { host: 0, image: 0, atMs: 0 },
        { host: 1, image: 1, atMs: 0 },
        { host: 1, image: 0, atMs: 0 },
      ],
    });
    const { parts, uniqueBytes, boundMs } = boundOf(storm);
    expect(uniqueBytes).toBe(140 * chunkBytes);
    expect(parts).toEqual({ originMs: 14_000, nodeMs: 7000, swarmMs: 5000, holderMs: 0, zoneMs: 0, arrivalMs: 0 });
    expect(boundMs).toBe(14_000);
  });

  test('bounds the time by the busiest host that is the only source of some chunks', () => {
    const held = (holder: number, pack: number): Storm['holdings'][number] => ({
      host: holder,
      run: { pack, firstChunk: 0, chunkCount: 40 },
    });
    const storm = stormOf({
      hosts: [host(10, 100), host(10, 100), host(10, 100)],
      packs: [{ chunks: 40 }, { chunks: 40 }, { chunks: 40 }],
      images: [imageOf([0, 40], [1, 40], [2, 40])],
      unshelves: allAtOnce(3),
      holdings: [held(0, 0), held(0, 1), held(1, 1), held(2, 2)],
    });
    expect(boundOf(storm).parts.holderMs).toBe(4000); // packs 0 and 2 each have one holder; pack 1 has two
    expect(boundOf(storm).uniqueBytes).toBe(0);
    const faults: Storm['faults'] = [{ kind: 'stall', host: 0, atMs: 0, untilMs: 1 }];
    expect(boundOf({ ...storm, faults }).parts.holderMs).toBe(4000);
    const both: Storm['faults'] = [...faults, { kind: 'partition', hosts: [2], atMs: 0, untilMs: 1 }];
    expect(boundOf({ ...storm, faults: both }).parts.holderMs).toBe(0);
  });

  test("counts a chunk once against a zone's downlink if no host in that zone has it cached", () => {
    const zone = (down: number): Storm['zones'][number] => ({
      name: 'z',
      upBytesPerSecond: Infinity,
      downBytesPerSecond: down * chunkBytes,
    });
    const storm = stormOf({
      hosts: [host(100, 100, 0), host(100, 100, 0), host(100, 100, 1)],
      zones: [zone(2), zone(5)],
      packs: [{ chunks: 100 }],
      images: [imageOf([0, 100])],
      unshelves: allAtOnce(3),
      holdings: [{ host: 1, run: { pack: 0, firstChunk: 0, chunkCount: 90 } }],
    });
    expect(boundOf(storm).parts.zoneMs).toBe(20_000); // zone 0: 10 chunks at 2/s; zone 1: 100 chunks at 5/s
  });

  test('assumes that no data is transferred before it is requested', () => {
    const storm = stormOf({
      hosts: [host(10), host(10)],
      packs: [{ chunks: 100 }, { chunks: 10 }],
      images: [imageOf([0, 100]), imageOf([0, 100], [1, 10])],
      unshelves: [
        { host: 1, image: 1, atMs: 60_000 },
        { host: 0, image: 0, atMs: 0 },
      ],
    });
    const { parts, boundMs } = boundOf(storm);
    expect(parts).toMatchObject({ originMs: 61_000, nodeMs: 71_000, arrivalMs: 60_000 });
    expect(boundMs).toBe(71_000);
  });

  test('excludes origin time for an image that a host shelves, even if the shelve comes after the unshelve request', () => {
    const storm = stormOf({
      hosts: [host(10), host(10)],
      packs: [{ chunks: 100 }],
      images: [imageOf([0, 100])],
      unshelves: [{ host: 1, image: 0, atMs: 5000 }],
    });
    const shelvedAt = (atMs: number): ReturnType<typeof boundOf> =>
      boundOf({ ...storm, shelves: [{ host: 0, image: 0, atMs }] });
    expect(shelvedAt(5000)).toMatchObject({ uniqueBytes: 0, parts: { originMs: 0 }, boundMs: 15_000 });
    expect(shelvedAt(5001)).toMatchObject({ uniqueBytes: 100 * chunkBytes, parts: { originMs: 0 }, boundMs: 15_000 });
  });

  test('excludes an unshelve if its host is malicious, or crashes after the request even if it later restarts', () => {
    const storm = stormOf({
      hosts: [host(10, 1), host(10, 2), host(10, 3), host(10, 4), host(10, 8)],
      packs: [{ chunks: 8 }],
      images: [imageOf([0, 8])],
      unshelves: [...allAtOnce(5), { host: 3, image: 0, atMs: 30 }],
      faults: [
        { kind: 'kill', host: 0, atMs: 10 },
        { kind: 'malicious', host: 1, atMs: 50, behavior: 'badChunks' },
        { kind: 'kill', host: 2, atMs: 10 },
        { kind: 'restart', host: 2, atMs: 20, tornChunks: 0 },
        { kind: 'kill', host: 3, atMs: 10 },
        { kind: 'restart', host: 3, atMs: 20, tornChunks: 0 },
      ],
    });
    expect(awaitedUnshelves(storm)).toEqual([false, false, false, false, true, true]);
    expect(boundOf(storm).parts.nodeMs).toBe(2030);
  });

  test("uses Glance's rate-limited link if there is no seeder, and returns Infinity if the data has no source", () => {
    const storm = stormOf({
      hosts: [host(100)],
      packs: [{ chunks: 100 }],
      images: [imageOf([0, 100])],
      unshelves: allAtOnce(1),
    });
    const origin = { ...storm.origin, seeders: 0, isReadable: true };
    expect(boundOf({ ...storm, origin }).boundMs).toBe(10_000);
    expect(boundOf({ ...storm, origin: { ...origin, budgetBytesPerSecond: 5 * chunkBytes } }).boundMs).toBe(20_000);
    expect(boundOf({ ...storm, origin: { ...origin, isReadable: false } }).boundMs).toBe(Infinity);
    expect(boundOf({ ...storm, origin: { ...storm.origin, bytesPerSecond: Infinity } })).toMatchObject({
      boundMs: 1000,
      ownMs: [1000],
    });
  });
});
