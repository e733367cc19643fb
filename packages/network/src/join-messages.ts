/** The messages exchanged between a joining host and a seeder. */
import type { PeerId } from '@quarry/content';
import { MAX_CERTIFICATE_BYTES, MAX_NAME_BYTES } from './certificate.ts';
import * as pb from './protobuf.ts';
import type { Message } from './protobuf.ts';

export interface JoinRequest {
  readonly ticket: Uint8Array;
  /** The joining host's name and zone. */
  readonly name: string;
  readonly zone: string;
}

/** Do not reorder: verdicts are sent by index. */
const verdicts = ['revoked', 'expired', 'accepted', 'banned', 'removed', 'name-taken', 'too-many', 'used'] as const;
export type JoinRefusal = Exclude<(typeof verdicts)[number], 'accepted'>;

export interface JoinAnswer {
  /** A forged ticket is reported as revoked. */
  readonly verdict: 'accepted' | JoinRefusal;
  /** The cluster's public key. */
  readonly cluster?: Uint8Array | undefined;
  /** Sent only to a joining node. */
  readonly certificate?: Uint8Array | undefined;
  /** The cluster key in text form. Sent only to a joining seeder. */
  readonly clusterKey?: string | undefined;
  /** Whether the node still requires an operator's approval. */
  readonly isWaiting?: boolean | undefined;
}

export const joinRequest: Message<JoinRequest> = pb.message<JoinRequest>('JoinRequest', {
  ticket: [1, pb.bytes(64)],
  name: [2, pb.text(MAX_NAME_BYTES)],
  zone: [3, pb.text(MAX_NAME_BYTES)],
});

export const joinAnswer: Message<JoinAnswer> = pb.message<JoinAnswer>('JoinAnswer', {
  verdict: [1, pb.oneOf(verdicts)],
  cluster: [2, pb.optional(pb.bytes(32))],
  certificate: [3, pb.optional(pb.bytes(MAX_CERTIFICATE_BYTES))],
  clusterKey: [4, pb.optional(pb.text(256))],
  isWaiting: [5, pb.optional(pb.bool)],
});

/** Handles a join request. `peer` is authenticated, and `address` is the caller's IP address. */
export type JoinHandler = (
  request: JoinRequest & { readonly peer: PeerId; readonly address: string },
) => Promise<JoinAnswer>;
