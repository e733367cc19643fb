import { CodedError } from '@quarry/runtime';

export type SwarmErrorCode =
  /** No reachable host has the chunks, and no data arrived for `limits.giveUpMs`. */
  | 'SWARM_NO_SOURCE'
  /** Probes show that this host cannot receive data from other hosts. `quarry doctor` reports the reason. */
  | 'SWARM_PARTITIONED'
  /** A host sent a message that violates the protocol. */
  | 'SWARM_BAD_MESSAGE'
  /** A host declared or sent more data than allowed. */
  | 'SWARM_TOO_LARGE'
  /** There is no connection to the host, or the connection was lost during the response. */
  | 'SWARM_UNREACHABLE'
  /** The host is connected, but the transfer made no progress before the timeout. */
  | 'SWARM_STALLED'
  /** The host does not have a certificate for this cluster. */
  | 'SWARM_OTHER_CLUSTER'
  /** The host refused the request or does not support this request type. */
  | 'SWARM_REFUSED'
  /**
   * No seeder is able or allowed to read the image, so this host reads it from Glance. The message gives the reason.
   */
  | 'SWARM_NOT_SIGNED'
  /** The image is not cached and waiting would not help, so this host reads it from Glance. This is not a fault. */
  | 'SWARM_CACHE_MISS'
  /** The host is banned. */
  | 'SWARM_BANNED'
  /** The network has not been started yet, or has been closed. */
  | 'SWARM_CLOSED'
  /** One of this host's keys is missing or corrupt, or a seeder refused its join token. */
  | 'SWARM_BAD_IDENTITY'
  /** An address is invalid, incorrect or already in use. */
  | 'SWARM_BAD_ADDRESS';

export class SwarmError extends CodedError<SwarmErrorCode> {}

/** Returns whether the error is a protocol violation, which justifies banning the peer. */
export function isBadMessage(error: unknown): error is SwarmError {
  return error instanceof SwarmError && error.code === 'SWARM_BAD_MESSAGE';
}
