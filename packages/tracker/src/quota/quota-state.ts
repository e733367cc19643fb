import type { PeerId } from '@quarry/content';
import type { OriginLimit } from './quota-messages.ts';

export interface QuotaState {
  readonly nowMs: number;
  readonly limit: OriginLimit;
  /** See `TrackerContext`. */
  readonly share: number;
  readonly connectedHosts: number;
}

export interface QuotaStatus {
  /** The limit in effect: the one signed by a seeder, or otherwise this host's own. */
  readonly limit: OriginLimit;
  /**
   * The tracker that issues the grants. Undefined if there is no tracker, or if this host has fallen back to its own
   * share.
   */
  readonly grantor: PeerId | undefined;
  /** This host's recent rate of quota use, and its number of running reads. */
  readonly current: OriginLimit;
  /** Bytes that this host has read or sent under a limit since startup. */
  readonly takenBytes: number;
}
