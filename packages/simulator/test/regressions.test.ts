import { describe, expect, test } from 'vitest';
import { runSeed } from '../src/chaos/run-chaos.ts';
import { simulate } from '../src/world/simulate.ts';
import { tinyStorm } from './support/tiny-storm.ts';

/** One-way message latency. With a much higher latency, hosts would lose their tracker connection. */
const SLOW_HOP_MS = 1000;

/**
 * Seeds of `npm run simulate -- --chaos` that once exposed a bug, with a description of the bug. If `randomStorm`
 * changes, these seeds generate different scenarios. In that case, temporarily revert the fix and search for a new seed
 * that reproduces the bug.
 */
const seeds: readonly (readonly [seed: number, found: string])[] = [
  [889, 'a stream from an unresponsive malicious peer was never replaced if other hosts had only part of the segment'],
  [72, 'an unsigned image was expected to come from a peer while Glance was unreachable'],
  [1351, 'a simulated download retried forever if Glance kept truncating its last chunk'],
  [2833, 'a seeder was expected to delay its shutdown for an unshelve behind a partition'],
];

describe('regression seeds', () => {
  test.each(seeds)('seed %i no longer reproduces this bug: %s', async (seed) => {
    const { broken, crash } = await runSeed(simulate, seed);
    expect({ broken, crash }).toEqual({ broken: [], crash: undefined });
  });

  test('lists each regression seed only once', () => {
    expect(new Set(seeds.map(([seed]) => seed)).size).toBe(seeds.length);
  });
});

test('completes all downloads even when hosts take a second to handle each message', async () => {
  const hosts = Array.from({ length: 20 }, (_, i) => `h${i}`).flatMap((name) =>
    tinyStorm()
      .hosts.slice(0, 1)
      .map((host) => ({ ...host, name })),
  );
  const { report, broken } = await simulate(
    tinyStorm({
      hosts,
      control: { hopMs: SLOW_HOP_MS, verifyMs: 1000, jitterMs: 0 },
      unshelves: hosts.map((_, i) => ({ host: i, image: 0, atMs: 0 })),
    }),
    {},
  );
  expect({ finished: report.finished, broken }).toEqual({ finished: 20, broken: [] });
});
