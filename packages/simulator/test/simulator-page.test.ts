import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { stableFields } from '../src/reports.ts';
import { traceKinds } from '../src/trace.ts';

const page = readFileSync(new URL('../../../docs/load-harness.md', import.meta.url), 'utf8');

test('docs/load-harness.md documents every stable --json field, in order', () => {
  const first = [...page.matchAll(/^\| `(\w+)` \|/gm)].map(([, name]) => name);
  expect(first.filter((name) => stableFields.some((field) => field === name))).toEqual(stableFields);
});

test('docs/load-harness.md documents every kind of trace lane', () => {
  for (const kind of traceKinds) expect(page).toContain(`\`${kind}\``);
});
