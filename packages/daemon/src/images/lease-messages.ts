/** Request and response messages for the `leases` call. */
import { decodeImageKey, encodeImageKey, limits } from '@quarry/content';
import type { ImageKey, ImageRecord } from '@quarry/content';
import { signedRecord } from '@quarry/download';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import type { LeaseVerdict } from '@quarry/seeder/watch';

export const MAX_LEASES_PER_CALL = 256;

interface WantedLease {
  /** The key of the image itself, even if the host has only its raw image. */
  readonly key: ImageKey;
  /**
   * Proof that the host knows the image's secret (see `makeImageProof`). Empty if no seeder has signed the image yet.
   */
  readonly proof: Uint8Array;
  /** Replaces the proof for a public image. */
  readonly publicRecord?: ImageRecord | undefined;
}

interface LeaseRequest {
  readonly leases: readonly WantedLease[];
}

interface DecidedLease {
  readonly verdict: Exclude<LeaseVerdict, 'purged'>;
  /** Turns `unknown` into `purged`. */
  readonly isPurged?: boolean | undefined;
}

interface LeaseAnswer {
  /** In the same order as the request. */
  readonly leases: readonly DecidedLease[];
}

const wantedLease = pb.message<WantedLease>('WantedLease', {
  key: [1, pb.mapped<ImageKey, Uint8Array>(pb.bytes(512), { encode: encodeImageKey, decode: decodeImageKey })],
  proof: [2, pb.bytes(limits.digestBytes)],
  publicRecord: [3, pb.optional(signedRecord)],
});

export const leaseRequest: Message<LeaseRequest> = pb.message<LeaseRequest>('LeaseRequest', {
  leases: [1, pb.repeated(wantedLease, MAX_LEASES_PER_CALL)],
});

const decidedLease = pb.message<DecidedLease>('DecidedLease', {
  verdict: [1, pb.oneOf(['unknown', 'renewed', 'refused', 'pending'])],
  isPurged: [2, pb.optional(pb.bool)],
});

export const leaseAnswer: Message<LeaseAnswer> = pb.message<LeaseAnswer>('LeaseAnswer', {
  leases: [1, pb.repeated(decidedLease, MAX_LEASES_PER_CALL)],
});
