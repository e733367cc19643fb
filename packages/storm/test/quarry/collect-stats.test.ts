import { explainFetch } from '@quarry/daemon';
import { expect, test } from 'vitest';
import { collectStats } from '../../src/quarry/collect-stats.ts';
import { smallStorm } from '../support/small-storm.ts';

const place = (name: string): object => ({ name, address: `10.88.0.${name.slice(1)}` });
const context = {
  storm: smallStorm(),
  network: { origin: place('h9'), hosts: ['h1', 'h2', 'h3', 'h4', 'h5'].map(place) },
  images: { files: [] },
  glance: { id: () => 'id-of-image' },
} as unknown as Parameters<typeof collectStats>[0];

/** Returns a fake node that reports downloads with the given durations. */
function nodeWith(...durations: readonly number[]): object {
  const fetches = durations.map((durationMs) => ({
    fetch: `f${durationMs}`,
    image: 'id-of-image',
    via: 'gateway',
    beganAtMs: 1000,
    durationMs,
    cause: 'slow host 10.88.0.2',
    bytesBySource: { local: 0, peer: 5, seeder: 1, origin: 0 },
  }));
  const before = { ...fetches[0], beganAtMs: 999, durationMs: 90_000 };
  const call = async (path: unknown, { rest }: { rest: string }): Promise<unknown> =>
    path === explainFetch ? { words: [`all about ${rest} of id-of-image`, 'and more'] } : [...fetches, before];
  return { client: { call } };
}

test("explains the slowest download on the three slowest hosts, and lists each download's bottleneck", async () => {
  const nodes = [nodeWith(3000), nodeWith(4000, 4500), undefined, nodeWith(1000), nodeWith(2000)];
  const cluster = { nodes } as unknown as Parameters<typeof collectStats>[1];
  const { sources, explanation, causes } = await collectStats(context, cluster, 1000, {
    signal: new AbortController().signal,
  });
  expect(explanation).toEqual([
    'all about f4500 of image',
    'and more',
    'h1 took 3.00 s: slow host h2',
    'h5 took 2.00 s: slow host h2',
  ]);
  expect(sources).toEqual({ local: 0, peer: 25, seeder: 5, origin: 0 });
  expect(causes).toHaveLength(5);
  expect(causes?.[0]).toEqual({ host: 1, image: 'image', cause: 'slow host h2' });
});
