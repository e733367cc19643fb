import type { ListedForecast } from '@quarry/pins';
import { query } from '../../control/control-call.ts';

export interface ShelvedList {
  readonly snapshots: readonly ListedForecast[];
}

/** Lists all shelved snapshots, whether ready or not. Available only on a seeder. */
export const showShelved = query<ShelvedList>('/v1/shelved');
