import { expandScenario, loadScenario } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { expect, test } from 'vitest';
import { planPreload } from '../../src/quarry/plan-preload.ts';
import type { PreloadPlan } from '../../src/quarry/plan-preload.ts';

const small = { seed: 5, scale: 1 / 64, link: 2.5e6 };
const storm = (name: string, hosts: number): Storm => expandScenario(loadScenario(name), { ...small, hosts });

/** Returns the bytes that each host holds after the plan has been carried out. */
function bytesAfter({ images, hosts }: Storm, plan: PreloadPlan): number[] {
  const bytes = (image: number): number =>
    (images[image]?.runs ?? []).reduce((sum, { chunkCount }) => sum + chunkCount * 65_536, 0);
  return hosts.map((_, host) => {
    const prefetched = plan.prefetches.reduce((sum, image) => sum + bytes(image), 0);
    const read = plan.reads
      .filter((each) => each.host === host)
      .flatMap(({ ranges }) => ranges)
      .reduce((sum, { length }) => sum + length, 0);
    return prefetched + read;
  });
}
const heldBytes = ({ holdings, hosts }: Storm): number[] =>
  hosts.map((_, host) =>
    holdings.reduce((sum, held) => (held.host === host ? sum + held.run.chunkCount * 65_536 : sum), 0),
  );

test('prefetches a base image that the scenario caches on every host', () => {
  const warm = storm('warm-base', 6);
  const plan = planPreload(warm);
  expect(plan).toEqual({ prefetches: [0], shelves: [], reads: [] });
  expect(bytesAfter(warm, plan)).toEqual(heldBytes(warm));
});

test('preloads a shelved snapshot with a single upload from a host that does not unshelve it', () => {
  const shelved = storm('shelved', 6);
  const plan = planPreload(shelved);
  expect(plan).toMatchObject({ prefetches: [], reads: [] });
  expect(new Set(plan.shelves.map(({ image }) => image))).toEqual(new Set(shelved.unshelves.map(({ image }) => image)));
  for (const { image, host } of plan.shelves)
    expect(shelved.unshelves.find((unshelve) => unshelve.image === image)?.host).not.toBe(host);
});

test('preloads scattered chunks with range reads, once per chunk on each host that should hold it', () => {
  const down = storm('origin-down', 10);
  const plan = planPreload(down);
  expect(plan).toMatchObject({ prefetches: [], shelves: [] });
  expect(bytesAfter(down, plan)).toEqual(heldBytes(down));
  for (const { ranges } of plan.reads) {
    const ends = ranges.map(({ offset, length }) => offset + length);
    for (const [i, { offset }] of ranges.entries()) expect(offset).toBeGreaterThan(ends[i - 1] ?? -1);
  }
});
