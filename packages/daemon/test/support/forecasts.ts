import { imageRef } from '@quarry/content';
import type { Readiness, SnapshotForecast, Unready } from '@quarry/pins';

const GIB = 2 ** 30;
const HOUR_MS = 3_600_000;

/**
 * Returns the forecast for a snapshot that is nine hours old. If it is not ready, unshelving it would read 20 GiB from
 * the Glance store.
 */
export function forecastOf(unready?: Unready, changes: Partial<SnapshotForecast> = {}): SnapshotForecast {
  return {
    image: imageRef('6f1c2a4e-0000-4000-8000-000000000000'),
    name: 'web-shelved',
    ageMs: 9 * HOUR_MS,
    isRecent: true,
    storeBytes: unready ? 20 * GIB : 0,
    unready,
    ...changes,
  };
}

export function readinessOf(forecasts: readonly SnapshotForecast[]): Readiness {
  return {
    snapshots: forecasts.length,
    readySnapshots: forecasts.filter(({ unready }) => !unready).length,
    storeBytes: forecasts.reduce((sum, { storeBytes }) => sum + storeBytes, 0),
    caveat: undefined,
    forecasts,
    backgroundReads: { bytes: 0, bytesPerSecond: 0 },
  };
}
