import { unreadyReasons } from '@quarry/pins';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { configKeys } from '../../../src/catalogs.ts';
import { allCommands, fullName } from '../../../src/cli/command-help.ts';
import { createProgram } from '../../../src/program/run-cli.ts';
import { shelvedFindings, summarizeReadiness, summarizeReasons } from '../../../src/common/unready-reasons.ts';
import { createMetrics } from '../../../src/metrics/metrics.ts';
import { setReadiness } from '../../../src/metrics/readiness-metrics.ts';
import { forecastOf, readinessOf } from '../../support/forecasts.ts';

const GIB = 2 ** 30;
const oneOfEach = unreadyReasons.map((reason) => forecastOf({ reason }));

test('does not warn about replication in progress, disabled replication, offline hosts or old snapshots', () => {
  const quiet = oneOfEach.filter((forecast) => shelvedFindings(summarizeReasons([forecast])).length === 0);
  expect(quiet.map(({ unready }) => unready?.reason)).toEqual([
    'replicating',
    'replication-off',
    'hosts-offline',
    'purged',
    'old',
  ]);
});

test.for([true, false])('does not advise prefetching a purged snapshot (recent: %s)', (isRecent) => {
  expect(summarizeReasons([forecastOf({ reason: 'purged' }, { isRecent })])).toMatchObject([
    { reason: 'purged', fix: expect.not.stringContaining('prefetch') },
  ]);
});

test.for(unreadyReasons.filter((reason) => reason !== 'purged'))(
  'an old snapshot raises no warning and needs no extra cache capacity, whatever its reason: %s',
  (reason) => {
    const summary = summarizeReadiness(
      readinessOf([forecastOf({ reason, missingCacheBytes: GIB }, { isRecent: false })]),
    );
    expect(summary).toMatchObject({ recentSnapshots: 0, missingCacheBytes: 0, reasons: [{ reason: 'old' }] });
    expect(shelvedFindings(summary.reasons)).toEqual([]);
  },
);

test('the summary of an unready reason includes its most frequent detail', () => {
  const failed = ['no space', 'timeout', 'timeout'].map((detail) =>
    forecastOf({ reason: 'replication-failed', detail }),
  );
  expect(summarizeReasons(failed)).toMatchObject([{ message: expect.stringContaining('For example: timeout.') }]);
});

test('the suggested fixes mention only commands, options and settings that exist', () => {
  const program = createProgram({
    clock: createVirtualClock(),
    signal: new AbortController().signal,
    extendShutdownTimeout: () => {},
    terminal: () => expect.unreachable(),
  });
  const text = summarizeReasons(oneOfEach)
    .map(({ message, fix }) => `${message} ${fix}`)
    .join(' ');
  for (const [setting] of text.matchAll(/\b[a-z]+\.[a-z]\w+/g)) expect(configKeys).toContain(setting);
  for (const [, line = ''] of text.matchAll(/"(quarry [^"]+)"/g)) {
    const command = allCommands(program).findLast((each) => `${line} `.startsWith(`${fullName(each)} `));
    expect(command, line).not.toBe(program);
    for (const [flag] of line.matchAll(/--[a-z-]+/g)) expect(command?.options.map(({ long }) => long)).toContain(flag);
  }
});

test('the metric for an unready reason returns to 0 once no snapshot has that reason', async () => {
  const metrics = createMetrics();
  setReadiness(metrics, readinessOf([forecastOf({ reason: 'no-capacity', missingCacheBytes: 5 })]));
  expect(await metrics.text()).toContain('quarry_shelved_unready_snapshots{reason="no-capacity"} 1\n');
  expect(await metrics.text()).toContain('quarry_shelved_missing_cache_bytes 5\n');
  setReadiness(metrics, readinessOf([forecastOf()]));
  expect(await metrics.text()).toContain('quarry_shelved_unready_snapshots{reason="no-capacity"} 0\n');
  expect(await metrics.text()).toContain('quarry_shelved_ready_recent_snapshots 1\n');
});
