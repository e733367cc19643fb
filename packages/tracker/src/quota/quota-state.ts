import type { PeerId } from '@quarry/content';
import type { OriginLimit } from './quota-messages.ts';

export interface QuotaState {
  readonly nowMs: number;
  readonly limit: OriginLimit;
  /** See `TrackerContext`. */
  readonly share: number;
  readonly isSettling: boolean;
  /** Whether only one host is connected. */
  readonly isAlone: boolean;
}

export interface QuotaStatus {
  /** The limit that applies: the one that a seeder has signed, or else this host's own. */
  readonly limit: OriginLimit;
  /** The tracker that grants. Undefined: there is none, or this host uses its own share. */
  readonly grantor: PeerId | undefined;
  /** The rate at which this host has recently taken bytes, and its running reads. */
  readonly current: OriginLimit;
  /** Bytes that this host has read or sent under a limit since its start. */
  readonly takenBytes: number;
}
