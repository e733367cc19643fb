import type { ImageReads, PeerId, SendQuota } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import type { Role } from '../members/member.ts';
import type { TrackerClient } from '../service.ts';
import type { OriginLimit } from './quota-messages.ts';

/** This host's part of the limit on the link of the image store. */
export interface QuotaClient extends Pick<ImageReads, 'openOriginRead'> {
  /** For `createTransfer`. It never limits a node. */
  readonly sendQuota: SendQuota;
  /** The limit from this host's configuration, or from `setLimit`. */
  ownLimit(): OriginLimit;
  setLimit(limit: OriginLimit): void;
  /** While the host is paused, its reads from the origin wait, and so does the sending of a seeder. */
  setPaused(isPaused: boolean): void;
  /** Bytes that this host has read from the origin since its start, with or without a limit. */
  originBytes(): number;
  /** Undefined: there is no limit. */
  status(): QuotaStatus | undefined;
  /** Waiting and later calls reject with SWARM_CLOSED. */
  close(): void;
}

export interface QuotaStatus {
  /** The limit that applies: that of a trusted tracker, or else this host's own. */
  readonly limit: OriginLimit;
  /** The tracker that grants. Undefined: there is none, or this host uses its own share. */
  readonly grantor: PeerId | undefined;
  /** The rate at which this host has recently taken bytes, and its running reads. */
  readonly current: OriginLimit;
  /** Bytes that this host has read or sent under a limit since its start. */
  readonly takenBytes: number;
}

export function createQuotaClient(
  _client: TrackerClient,
  _deps: { readonly clock: Clock; readonly logger: Logger },
  _options: { readonly role: Role; readonly limit: OriginLimit },
): QuotaClient {
  throw new Error('not implemented');
}
