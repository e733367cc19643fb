/** What a new host and a seeder send each other. */
import type { PeerId } from '@quarry/content';
import { MAX_CERTIFICATE_BYTES, MAX_NAME_BYTES } from './certificate.ts';
import * as pb from './protobuf.ts';
import type { Message } from './protobuf.ts';

export interface JoinRequest {
  readonly ticket: Uint8Array;
  /** The name and the zone of the new host. */
  readonly name: string;
  readonly zone: string;
}

/** The order is part of the protocol. */
const verdicts = ['revoked', 'expired', 'accepted', 'banned', 'removed', 'name-taken', 'too-many'] as const;
export type JoinRefusal = Exclude<(typeof verdicts)[number], 'accepted'>;

export interface JoinAnswer {
  /** A forged ticket counts as revoked. */
  readonly verdict: 'accepted' | JoinRefusal;
  /** The public half of the cluster key. */
  readonly cluster?: Uint8Array | undefined;
  /** For a new node. */
  readonly certificate?: Uint8Array | undefined;
  /** For a new seeder: the cluster key in its text form. */
  readonly clusterKey?: string | undefined;
  /** Whether the node still needs the approval of an operator. */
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

/** `peer` is verified. `address` is the IP address of the caller. */
export type JoinHandler = (
  request: JoinRequest & { readonly peer: PeerId; readonly address: string },
) => Promise<JoinAnswer>;
