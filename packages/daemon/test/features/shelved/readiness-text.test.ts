import { formatBytes } from '@quarry/runtime';
import { readyText, unreadyText } from '@quarry/summaries';
import { expect, test } from 'vitest';
import { reasonLines, summarizeReadiness } from '../../../src/common/unready-reasons.ts';
import { shelvedText } from '../../../src/features/shelved/shelved-text.ts';
import { forecastOf, readinessOf } from '../../support/forecasts.ts';

function textsOf(ready: number, onSeeder: number, inStore: number) {
  const forecasts = [
    ...Array.from({ length: ready }, () => forecastOf()),
    ...Array.from({ length: onSeeder }, () => forecastOf({ reason: 'hosts-offline' }, { storeBytes: 0 })),
    ...Array.from({ length: inStore }, () => forecastOf({ reason: 'replicating' })),
  ];
  const summary = summarizeReadiness(readinessOf(forecasts));
  return { forecasts, summary, lead: readyText(summary), rest: unreadyText(summary, formatBytes) };
}

test.for([
  [1, 0, 0, undefined],
  [0, 0, 1, 'It would read 20.0 GiB'],
  [0, 0, 2, 'They would read 40.0 GiB'],
  [3, 0, 1, 'The other one would read 20.0 GiB'],
  [0, 1, 0, "It would read from a seeder's cache, but not from the store"],
  [1, 2, 0, "The others would read from a seeder's cache, but not from the store"],
  [1, 2, 1, "2 would read from a seeder's cache, and 1 would read 20.0 GiB from the store"],
] as const)('with %i snapshots ready, %i only on a seeder and %i only in the store, adds "%s"', ([a, b, c, text]) => {
  expect(textsOf(a, b, c).rest).toBe(text);
});

test('the readiness sentences never contradict each other or mention a read of 0 B', () => {
  const counts = [0, 1, 2, 11];
  const cases = counts.flatMap((a) => counts.flatMap((b) => counts.map((c) => [a, b, c] as const))).slice(1);
  for (const [ready, onSeeder, inStore] of cases) {
    const { forecasts, summary, lead, rest } = textsOf(ready, onSeeder, inStore);
    const total = ready + onSeeder + inStore;
    expect(lead).toMatch(new RegExp(`^${ready} of ${total} ${total === 1 ? 'snapshot' : 'snapshots'} can `));
    // The short form is true only if every snapshot that is not ready does read from the store.
    expect(lead.endsWith('without reading from the Glance store')).toBe(onSeeder === 0);
    expect(rest === undefined).toBe(ready === total);
    expect([rest, ...reasonLines(summary.reasons)].join(' ')).not.toMatch(/\b0 B|NaN/);
    expect(shelvedText(forecasts, { listsAll: false })).toContain(`${lead}.`);
  }
});
