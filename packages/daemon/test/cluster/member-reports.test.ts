import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createMemberReports } from '../../src/cluster/member-reports.ts';

const { signal } = new AbortController();

test('does not compute or return a report for an untrusted peer', async () => {
  let reads = 0;
  const reports = createMemberReports({ clock: createVirtualClock(), trusts: (peer) => peer === 'seeder' });
  reports.provide('fetches', () => (reads += 1));
  expect(await reports.answer('fetches', {}, { peer: 'untrusted', signal })).toBeUndefined();
  expect(reads).toBe(0);
  expect(await reports.answer('fetches', {}, { peer: 'seeder', signal })).toBe(1);
  expect(await reports.answer('nothing', {}, { peer: 'seeder', signal })).toBeUndefined();
});

test('rate-limits report requests from a trusted peer', async () => {
  const clock = createVirtualClock();
  const reports = createMemberReports({ clock, trusts: () => true });
  reports.provide('names', () => 'report');
  const request = (): Promise<unknown> => reports.answer('names', {}, { peer: 'seeder', signal });
  for (let i = 0; i < 64; i += 1) expect(await request()).toBe('report');
  expect(await request()).toBeUndefined();
  await clock.advance(50);
  expect(await request()).toBe('report');
});

test('rejects a second provider for the same report name', () => {
  const reports = createMemberReports({ clock: createVirtualClock(), trusts: () => true });
  reports.provide('names', () => 1);
  expect(() => reports.provide('names', () => 2)).toThrow(TypeError);
});
