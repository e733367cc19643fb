import type { ListedForecast } from '@quarry/pins';
import type { NamedHost } from '@quarry/summaries';
import { query } from '../../control/control-call.ts';

export interface ShelvedList {
  readonly snapshots: readonly ListedForecast[];
  /** The compute hosts on which even a ready snapshot would be unshelved slowly. */
  readonly slowHosts: readonly NamedHost[];
}

/** Lists all shelved snapshots, whether ready or not. Available only on a seeder. */
export const showShelved = query<ShelvedList>('/v1/shelved');
