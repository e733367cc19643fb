import type { SnapshotForecast } from '@quarry/pins';
import { query } from '../../control/control-call.ts';

export interface ShelvedList {
  readonly snapshots: readonly SnapshotForecast[];
}

/** All shelved snapshots, ready or not. Only a seeder answers. */
export const showShelved = query<ShelvedList>('/v1/shelved');
