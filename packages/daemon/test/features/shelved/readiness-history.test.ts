import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { openReadinessHistory } from '../../../src/features/shelved/readiness-history.ts';
import { forecastOf, readinessOf } from '../../support/forecasts.ts';

const DAY_MS = 86_400_000;

test('a seeder retains one week of snapshot readiness samples, including across a restart', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-history-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const clock = createVirtualClock();
  const readiness = async () => readinessOf([forecastOf(), forecastOf({ reason: 'replicating' }, { storeBytes: 7 })]);
  const deps = { clock, logger: silentLogger, directory, readiness };
  const first = createLifecycle();
  const history = await openReadinessHistory(deps, first);
  await clock.advance(8 * DAY_MS);
  const { samples, everyMs } = history();
  expect(samples).toHaveLength((7 * DAY_MS) / everyMs);
  expect(samples.at(-1)).toEqual({ atMs: clock.wallMs(), recentSnapshots: 2, readyRecentSnapshots: 1, storeBytes: 7 });
  await first.close();

  const second = createLifecycle();
  expect((await openReadinessHistory(deps, second))().samples).toEqual(samples);
  await second.close();
});
