import { CodedError } from '@quarry/runtime';

export type SwarmErrorCode =
  /** No reachable host has the chunks, and nothing arrived for `limits.giveUpMs`. */
  | 'SWARM_NO_SOURCE'
  /** Probes show that this host gets no data from other hosts. `quarry doctor` names the reason. */
  | 'SWARM_PARTITIONED'
  /** A host sent a message that does not follow the protocol. */
  | 'SWARM_BAD_MESSAGE'
  /** A host declared or sent more data than allowed. */
  | 'SWARM_TOO_LARGE'
  /** There is no connection to the host, or it broke during the answer. */
  | 'SWARM_UNREACHABLE'
  /** The host is connected, but did not send or receive anything in time. */
  | 'SWARM_STALLED'
  /** The host has no certificate of this cluster. */
  | 'SWARM_OTHER_CLUSTER'
  /** The host refused the request, or does not know this kind of request. */
  | 'SWARM_REFUSED'
  /** No seeder can or may read an image, so this host reads it from Glance. The message has the reason. */
  | 'SWARM_NOT_SIGNED'
  /** The host is banned. */
  | 'SWARM_BANNED'
  /** The network was not started yet, or was closed. */
  | 'SWARM_CLOSED'
  /** A key of this host is missing or damaged, or a seeder has refused its join token. */
  | 'SWARM_BAD_IDENTITY'
  /** An address is wrong or in use. */
  | 'SWARM_BAD_ADDRESS';

export class SwarmError extends CodedError<SwarmErrorCode> {}

/** Whether a peer broke the protocol, which is a reason to ban it. */
export function isBadMessage(error: unknown): error is SwarmError {
  return error instanceof SwarmError && error.code === 'SWARM_BAD_MESSAGE';
}
