import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import type { StormRun } from '@quarry/scenario';
import { randomStorm } from '../../src/chaos/random-storm.ts';
import { expectedToFinish } from '../../src/expected-to-finish.ts';

const seeds = fc.integer({ min: 0, max: 2 ** 31 - 1 });
const many = Array.from({ length: 500 }, (_, seed) => randomStorm(seed));

describe('randomStorm', () => {
  test('generates the same scenario for the same seed, and different scenarios for different seeds', () => {
    expect(randomStorm(7)).toEqual(randomStorm(7));
    expect(new Set(many.map((storm) => JSON.stringify({ ...storm, name: '', seed: 0 }))).size).toBe(many.length);
  });

  test('generates scenarios with valid references, rates and times', async () => {
    await fc.assert(
      fc.property(seeds, (seed) => {
        const storm = randomStorm(seed);
        const { hosts, zones, packs, images, origin } = storm;
        const isHost = (host: number): boolean => hosts[host] !== undefined;
        const isRun = ({ pack, firstChunk, chunkCount }: StormRun): boolean =>
          firstChunk >= 0 && chunkCount >= 1 && firstChunk + chunkCount <= (packs[pack]?.chunks ?? 0);
        const rates = hosts.flatMap((host) => [
          host.upBytesPerSecond,
          host.downBytesPerSecond,
          host.diskWriteBytesPerSecond,
        ]);
        expect(hosts.length >= 4 && hosts.length <= 30).toBe(true);
        expect(hosts.every((host) => zones[host.zone] !== undefined)).toBe(true);
        expect(
          [...rates, origin.bytesPerSecond, origin.budgetBytesPerSecond, origin.budgetReads].every((rate) => rate > 0),
        ).toBe(true);
        expect(images.every((image) => image.runs.length > 0 && image.runs.every(isRun))).toBe(true);
        expect(storm.holdings.every((holding) => isHost(holding.host) && isRun(holding.run))).toBe(true);
        for (const { host, image, atMs } of [...storm.unshelves, ...storm.shelves]) {
          expect(isHost(host) && images[image] !== undefined && atMs >= 0 && atMs < storm.limitMs).toBe(true);
        }
        for (const fault of storm.faults) {
          expect(fault.atMs >= 0 && fault.atMs < storm.limitMs).toBe(true);
          if ('host' in fault) expect(isHost(fault.host)).toBe(true);
          if ('untilMs' in fault) expect(fault.untilMs).toBeGreaterThan(fault.atMs);
          if ('factor' in fault) expect(fault.factor > 0 && fault.factor < 1).toBe(true);
        }
        expect(storm.faults.map(({ atMs }) => atMs)).toEqual(
          storm.faults.map(({ atMs }) => atMs).toSorted((a, b) => a - b),
        );
        for (const list of [storm.unshelves, storm.shelves])
          expect(list.map(({ atMs }) => atMs)).toEqual(list.map(({ atMs }) => atMs).toSorted((a, b) => a - b));
      }),
      { numRuns: 300 },
    );
  });

  test('generates small scenarios that restart only hosts that were killed earlier', () => {
    for (const storm of many) {
      expect(storm.packs.reduce((sum, { chunks }) => sum + chunks, 0)).toBeLessThan(9000);
      for (const restart of storm.faults.filter(({ kind }) => kind === 'restart')) {
        expect(
          storm.faults.some(
            (fault) =>
              fault.kind === 'kill' && 'host' in restart && fault.host === restart.host && fault.atMs < restart.atMs,
          ),
        ).toBe(true);
      }
    }
  });

  test('combines cache misses of images and of snapshots with every kind of fault', () => {
    const kindsIn = (storms: typeof many) => new Set(storms.flatMap(({ faults }) => faults.map(({ kind }) => kind)));
    for (const base of [undefined, 0]) {
      const missing = many.filter(({ images, unshelves }) =>
        unshelves.some(({ image }) => images[image]?.isUnread && images[image].base === base),
      );
      expect(kindsIn(missing)).toEqual(kindsIn(many));
    }
  });

  test('generates every kind of fault, while leaving most unshelves able to finish', () => {
    const kinds = new Set(many.flatMap((storm) => storm.faults.map(({ kind }) => kind)));
    expect([...kinds].toSorted()).toEqual(
      [
        'kill',
        'malicious',
        'originFails',
        'partition',
        'restart',
        'seedersLeave',
        'slowCpu',
        'slowLink',
        'stall',
      ].toSorted(),
    );
    const all = many.reduce((sum, storm) => sum + storm.unshelves.length, 0);
    const expected = many.reduce((sum, storm) => sum + expectedToFinish(storm).size, 0);
    expect(expected / all).toBeGreaterThan(0.75);
    expect(many.filter((storm) => expectedToFinish(storm).size > 0).length / many.length).toBeGreaterThan(0.9);
    // Some unshelves must be unable to finish, to test that those fail instead of hanging.
    expect(expected).toBeLessThan(all);
  });
});
