import type { Storm, StormFault, StormHost } from '@quarry/scenario';
import { describe, expect, test } from 'vitest';
import { expectedToFinish } from '../src/expected-to-finish.ts';
import { tinyStorm } from './support/tiny-storm.ts';

const origin = tinyStorm().origin;
const whole = { pack: 0, firstChunk: 0, chunkCount: 40 };

function expected(changes: Partial<Storm> = {}): number[] {
  return [...expectedToFinish(tinyStorm(changes))];
}
const withFaults = (...faults: StormFault[]): number[] => expected({ faults });
const noSeeder = (changes: Partial<Storm>): number[] => expected({ origin: { ...origin, seeders: 0 }, ...changes });

describe('expectedToFinish', () => {
  test('requires all unshelves to finish if a seeder stays up', () => {
    expect(expected()).toEqual([0, 1, 2]);
  });

  test('requires all unshelves to finish if hosts can read from Glance', () => {
    expect(noSeeder({ origin: { ...origin, seeders: 0, isReadable: true } })).toEqual([0, 1, 2]);
  });

  test('requires no unshelve to finish if the image has no source', () => {
    expect(noSeeder({})).toEqual([]);
  });

  test('does not require an unshelve to finish if its host is killed, even if the host restarts', () => {
    expect(withFaults({ kind: 'kill', host: 1, atMs: 50 })).toEqual([0, 2]);
    expect(
      withFaults({ kind: 'kill', host: 1, atMs: 50 }, { kind: 'restart', host: 1, atMs: 60, tornChunks: 0 }),
    ).toEqual([0, 2]);
  });

  test('requires an unshelve to finish if it arrives after its host restarts, but not while the host is dead', () => {
    const faults: StormFault[] = [
      { kind: 'kill', host: 1, atMs: 50 },
      { kind: 'restart', host: 1, atMs: 90, tornChunks: 3 },
    ];
    const at = (atMs: number): number[] => expected({ faults, unshelves: [{ host: 1, image: 0, atMs }] });
    expect([at(50), at(70), at(90)]).toEqual([[], [], [0]]);
  });

  test('does not require an unshelve on a malicious host to finish', () => {
    expect(withFaults({ kind: 'malicious', host: 2, atMs: 0, behavior: 'falseHaves' })).toEqual([0, 1]);
  });

  test('requires an unshelve to finish after a short stall or partition, but not after a long or permanent one', () => {
    const stall = (untilMs: number): number[] => withFaults({ kind: 'stall', host: 0, atMs: 10, untilMs });
    expect([stall(15_000), stall(40_000), stall(Infinity), stall(600_000)]).toEqual([
      [0, 1, 2],
      [1, 2],
      [1, 2],
      [1, 2],
    ]);
    const partition = (untilMs: number): number[] => withFaults({ kind: 'partition', hosts: [0, 1], atMs: 0, untilMs });
    expect([partition(15_000), partition(Infinity)]).toEqual([[0, 1, 2], [2]]);
  });

  test('does not require an unshelve to finish if its host is partitioned repeatedly with no time to recover', () => {
    const partition = (atMs: number): StormFault => ({ kind: 'partition', hosts: [0], atMs, untilMs: atMs + 12_000 });
    expect(withFaults(partition(0), partition(13_000))).toEqual([1, 2]);
    expect(withFaults(partition(0), partition(40_000))).toEqual([0, 1, 2]);
  });

  test('does not require unshelves to finish if Glance is the only source and stays down', () => {
    const glance = (untilMs: number): number[] =>
      noSeeder({
        origin: { ...origin, seeders: 0, isReadable: true },
        faults: [{ kind: 'originFails', atMs: 0, untilMs, how: 'hangs' }],
      });
    expect([glance(5000), glance(Infinity)]).toEqual([[0, 1, 2], []]);
  });

  test('does not require unshelves to finish if their partition gets less than one Glance read slot', () => {
    const reads = (budgetReads: number, ...faults: StormFault[]): number[] =>
      noSeeder({ origin: { ...origin, seeders: 0, isReadable: true, budgetReads }, faults });
    expect(reads(1, { kind: 'kill', host: 0, atMs: 10 })).toEqual([1, 2]);
    const partition: StormFault = { kind: 'partition', hosts: [1, 2], atMs: 0, untilMs: Infinity };
    expect([reads(2, partition), reads(3, partition), reads(Infinity, partition)]).toEqual([[], [0], [0]]);
  });

  test('counts seeders as a source after a graceful shutdown with at most two lost hosts, but not after a crash', () => {
    const leave = (isOrderly: boolean, atMs = 100): StormFault => ({ kind: 'seedersLeave', isOrderly, atMs });
    expect(withFaults(leave(false))).toEqual([]);
    expect(withFaults(leave(true))).toEqual([0, 1, 2]);
    expect(withFaults(leave(true), { kind: 'kill', host: 0, atMs: 200 })).toEqual([1, 2]);
    expect(
      withFaults(
        leave(true),
        { kind: 'kill', host: 0, atMs: 200 },
        { kind: 'malicious', host: 1, atMs: 0, behavior: 'badChunks' },
      ),
    ).toEqual([2]);
    const three = [0, 1, 3].map((host): StormFault => ({ kind: 'kill', host, atMs: 200 }));
    const hosts = Array.from({ length: 5 }, () => tinyStorm().hosts[0] as StormHost);
    expect(expected({ hosts, faults: [leave(true), ...three.slice(1)] })).toEqual([0, 2]);
    expect(expected({ hosts, faults: [leave(true), ...three] })).toEqual([]);
    expect(expected({ faults: [leave(true)], unshelves: [{ host: 0, image: 0, atMs: 100 }] })).toEqual([]);
  });

  test('requires an unshelve to finish if peers that survive with their data together hold the entire image', () => {
    const unshelves = [{ host: 0, image: 0, atMs: 0 }];
    const holdings = [
      { host: 1, run: { pack: 0, firstChunk: 0, chunkCount: 25 } },
      { host: 2, run: { pack: 0, firstChunk: 20, chunkCount: 20 } },
    ];
    const held = (...faults: StormFault[]): number[] => noSeeder({ unshelves, holdings, faults });
    expect(held()).toEqual([0]);
    expect(noSeeder({ unshelves, holdings: holdings.slice(1) })).toEqual([]);
    expect(held({ kind: 'kill', host: 1, atMs: 5 })).toEqual([]);
    const restart = (tornChunks: number): StormFault => ({ kind: 'restart', host: 1, atMs: 5000, tornChunks });
    expect(held({ kind: 'kill', host: 1, atMs: 5 }, restart(0))).toEqual([0]);
    expect(held({ kind: 'kill', host: 1, atMs: 5 }, restart(2))).toEqual([]);
    expect(held({ kind: 'malicious', host: 2, atMs: 5, behavior: 'badChunks' })).toEqual([]);
    expect(held({ kind: 'partition', hosts: [0, 1], atMs: 5, untilMs: Infinity })).toEqual([]);
    expect(held({ kind: 'partition', hosts: [0, 1, 2], atMs: 5, untilMs: Infinity })).toEqual([0]);
  });

  test('requires an unshelve to finish if the image is cached locally or some host shelves it in time', () => {
    const unshelves = [{ host: 0, image: 0, atMs: 10 }];
    expect(noSeeder({ unshelves, holdings: [{ host: 0, run: whole }] })).toEqual([0]);
    const shelved = (host: number, atMs: number): number[] =>
      noSeeder({ unshelves, shelves: [{ host, image: 0, atMs }] });
    expect([shelved(1, 5000), shelved(1, 50_000), shelved(0, 5), shelved(0, 5000)]).toEqual([[0], [], [0], []]);
  });
});
