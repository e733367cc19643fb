import { stateDefaults, type StateTuning } from './states.ts';

export interface DownloadTuning extends StateTuning {
  /** Delay before retrying a manifest lookup, a failed origin read or a failed fetch. */
  readonly retryMs: number;
  /** How long a seeder that reads the origin on behalf of this host can make no progress. */
  readonly originStallMs: number;
  /**
   * A download fails after this long without data from any source. The timeout is generous because a saturated link can
   * starve a connection (RFC 6298), and an aborted download makes the unshelve fail.
   */
  readonly idleTimeoutMs: number;
  /**
   * How long a download in progress can wait on the origin rate limit. This is counted separately from `idleTimeoutMs`.
   */
  readonly queueMs: number;
  /**
   * How long to keep querying peers for a record, manifest or descriptor. A node that has just started has no peers
   * yet.
   */
  readonly searchMs: number;
}

export const downloadDefaults: DownloadTuning = {
  ...stateDefaults,
  retryMs: 500,
  originStallMs: 30_000,
  idleTimeoutMs: 300_000,
  queueMs: 900_000,
  searchMs: 5_000,
};
