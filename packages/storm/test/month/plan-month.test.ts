import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { OLD_GOLDEN } from '../../src/month/golden-images.ts';
import { planMonth, type Placement } from '../../src/month/plan-month.ts';

const seeds = fc.nat(2 ** 32 - 1);
const monthOf = (seed: number) => planMonth({ seed, hosts: 6, days: 30 });

test('derives the month test plan deterministically from its options', () => {
  expect(monthOf(1)).toEqual(monthOf(1));
  expect(monthOf(1).schedule).not.toEqual(monthOf(2).schedule);
});

test('plans only actions that are valid for the current state of the instance and its base image', async () => {
  await fc.assert(
    fc.property(seeds, (seed) => {
      const { past, runningAtStart, schedule } = monthOf(seed);
      const shelved = new Set(past.map(({ instance }) => instance));
      const running = new Map(runningAtStart.map(({ instance, host }) => [instance, host]));
      const bases = new Set([1, 2]);
      const users = new Map<number, number>();
      for (const { replacement, golden, boots, shelves, unshelves, deletions } of schedule) {
        if (replacement) expect(bases.add(replacement.published).delete(replacement.retired)).toBe(true);
        for (const { base, user } of golden.published) users.set(base, user);
        expect(boots.every(({ instance: { base, project } }) => bases.has(base) || users.get(base) === project)).toBe(
          true,
        );
        if (golden.withdrawal) users.delete(golden.withdrawal.base);
        for (const { instance, host } of boots) running.set(instance, host);
        expect(new Map(shelves.map(({ instance, host }) => [instance, host]))).toEqual(running);
        running.clear();
        for (const { instance } of shelves) shelved.add(instance);
        expect(unshelves.every(({ instance }) => shelved.delete(instance))).toBe(true);
        for (const { instance, host } of unshelves) running.set(instance, host);
        expect(deletions.every((instance) => running.delete(instance) || shelved.delete(instance))).toBe(true);
      }
    }),
    { numRuns: 20 },
  );
});

test('unshelves a fresh snapshot of each golden image on the morning after its project loses access to it', async () => {
  await fc.assert(
    fc.property(seeds, (seed) => {
      const kinds = monthOf(seed).schedule.flatMap(({ golden: { withdrawal, available }, shelves, unshelves }) => {
        if (!withdrawal || !available.some(({ base }) => base === withdrawal.base)) return [];
        const fresh = shelves.map(({ instance }) => instance).filter(({ base }) => base === withdrawal.base);
        expect(unshelves.some(({ instance }) => fresh.includes(instance))).toBe(true);
        return withdrawal.kind;
      });
      expect(new Set(kinds)).toEqual(new Set(['deleted', 'unshared']));
    }),
    { numRuns: 20 },
  );
});

test('starts with snapshots and running instances of retired, public and private images, and shelves those twice', async () => {
  const kindOf = ({ instance: { base, project } }: Placement): string => {
    if (base === OLD_GOLDEN.base && project === OLD_GOLDEN.user) return 'private';
    return ['retired', 'public', 'public'][base] ?? 'invalid';
  };
  await fc.assert(
    fc.property(seeds, fc.integer({ min: 4, max: 8 }), (seed, hosts) => {
      const { past, runningAtStart, schedule } = planMonth({ seed, hosts, days: 2 });
      for (const placements of [runningAtStart, past.filter(({ ageDays }) => ageDays <= 30)])
        expect(new Set(placements.map(kindOf))).toEqual(new Set(['retired', 'public', 'private']));
      for (const { unshelves } of schedule)
        for (const { instance } of runningAtStart) expect(unshelves.map((each) => each.instance)).toContain(instance);
    }),
    { numRuns: 20 },
  );
});

test('plans a month with at least 300 shelves, recent and old snapshots, and at most one reinstall per night', async () => {
  await fc.assert(
    fc.property(seeds, (seed) => {
      const { past, schedule } = monthOf(seed);
      expect(schedule.flatMap(({ shelves }) => shelves).length).toBeGreaterThanOrEqual(300);
      expect(new Set(past.map(({ ageDays }) => ageDays > 30)).size).toBe(2);
      const counts = schedule.map(({ faults }) => faults.filter(({ kind }) => kind === 'reinstall').length);
      expect(Math.max(...counts)).toBe(1);
    }),
    { numRuns: 20 },
  );
});
