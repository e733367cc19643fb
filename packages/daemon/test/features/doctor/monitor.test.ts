import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { isDueInBackground, TICK_MS } from '../../../src/features/doctor/check-schedule.ts';
import { downloadFindings } from '../../../src/features/doctor/checks/state.ts';
import type { BoundCheck } from '../../../src/features/doctor/examine.ts';
import { createMonitor } from '../../../src/features/doctor/monitor.ts';

const HOUR_MS = 3_600_000;

/** Runs the background checks for an hour, and returns how often each one began. */
async function runForAnHour(checks: Readonly<Record<string, BoundCheck>>, hosts: number) {
  const clock = createVirtualClock();
  const runs: Record<string, number> = {};
  const counting = Object.entries(checks).map(([name, check]): [string, BoundCheck] => [
    name,
    (options) => {
      runs[name] = (runs[name] ?? 0) + 1;
      return check(options);
    },
  ]);
  const monitor = createMonitor(clock, () => new Map(counting), new AbortController());
  for (let uptimeMs = 0; uptimeMs < HOUR_MS; uptimeMs += TICK_MS) {
    void monitor.refresh((name, last) => isDueInBackground(name, last, { uptimeMs, hosts, jitter: 0 }));
    await clock.advance(TICK_MS);
  }
  return { runs, findings: monitor.findings() };
}

test.each([
  { hosts: 3, glance: 60 },
  { hosts: 100, glance: 60 },
  { hosts: 1000, glance: 6 },
])('each of $hosts hosts checks Glance $glance times an hour', async ({ hosts, glance }) => {
  const passes = async () => [];
  const { runs } = await runForAnHour({ glance: passes, disk: passes, ports: passes, shelved: passes }, hosts);
  expect(runs).toEqual({ glance, disk: 120, ports: 1 });
});

test('a check that hangs is reported, and is not started again', async () => {
  expect(await runForAnHour({ disk: () => new Promise(() => {}) }, 3)).toMatchObject({
    runs: { disk: 1 },
    findings: [{ level: 'error', message: 'the disk check failed: no response within 10 s' }],
  });
});

test('a failed download for Nova is a problem for an hour, or until the next one succeeds', () => {
  const failed = { via: 'gateway', result: 'failed', image: 'a', error: 'EIO', beganAtMs: 0, durationMs: 0 } as const;
  const prefetched = { ...failed, via: 'prefetch', result: 'ok' } as const;
  expect(downloadFindings([failed, prefetched], 1)).toMatchObject([{ message: expect.stringContaining('EIO') }]);
  expect(downloadFindings([failed], HOUR_MS + 1)).toEqual([]);
  expect(downloadFindings([failed, { ...failed, result: 'passed' }], 1)).toEqual([]);
  expect(downloadFindings([{ ...failed, result: 'cancelled' }], 1)).toEqual([]);
});
