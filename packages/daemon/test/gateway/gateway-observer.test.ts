import type { ServedDownload } from '@quarry/gateway';
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { FetchEnd } from '../../src/fetch-records/fetch-recorder.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';
import { createGatewayObserver } from '../../src/gateway/open-gateway.ts';

function recorded(entry: Partial<ServedDownload>): readonly FetchEnd[] {
  const ends: FetchEnd[] = [];
  const fetchLog = { fetchEnded: (end: FetchEnd) => void ends.push(end) };
  const observer = createGatewayObserver({ metrics: createMetrics(), logger: silentLogger, fetchLog });
  const bytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };
  observer.served({ image: 'image', durationMs: 1000, bytesBySource, ...entry } as ServedDownload);
  return ends;
}

test('a download that was cut is recorded with the message of its error', () => {
  const failure = { reason: 'GATEWAY_STALLED', message: 'no data arrived for 300 s' };
  expect(recorded({ served: 'cut', ...failure })).toMatchObject([{ isOk: false, ...failure }]);
});

test('the empty answer for a prepared disk is not recorded as a download of 0 bytes', () => {
  expect(recorded({ served: 'prepared' })).toEqual([]);
});

test('a download that failed before its first byte is recorded', () => {
  const ends: FetchEnd[] = [];
  const fetchLog = { fetchEnded: (end: FetchEnd) => void ends.push(end) };
  const entry = { image: 'image', durationMs: 5, reason: 'GATEWAY_STALLED', message: 'Glance stopped answering' };
  createGatewayObserver({ metrics: createMetrics(), logger: silentLogger, fetchLog }).failedEarly?.(entry);
  expect(ends).toEqual([{ ...entry, via: 'gateway', isOk: false }]);
});
