import { stateDefaults, type StateTuning } from './states.ts';

export interface DownloadTuning extends StateTuning {
  /** Pause before the manifest is looked up again, and before a failed read of the origin or fetch is repeated. */
  readonly retryMs: number;
  /**
   * How long the origin may send nothing in the middle of a read, and how long it may fail again and again. A seeder
   * that reads the origin for this host gets the same time.
   */
  readonly originStallMs: number;
  /**
   * Time without data from any source after which a download fails. It is long because a full link can starve a
   * connection (RFC 6298), and an aborted download is a failed unshelve.
   */
  readonly idleTimeoutMs: number;
  /** How long a download that has begun may wait for the limit on reads from the origin, beside `idleTimeoutMs`. */
  readonly queueMs: number;
  /** How long peers are asked for a record, manifest or descriptor: a node that starts has no peers yet. */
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
