/** The call with which a host turns to a seeder. Only seeders get it, because it contains image keys and tokens. */
import { decodeImageKey, encodeImageKey, imageRef, limits } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { signedRecord } from './blob-messages.ts';

/** Keystone's PKI tokens are the largest: some 10 KiB. */
const MAX_TOKEN_BYTES = 16_384;
export const MAX_SIGN_MESSAGE_BYTES: number = 4096 + 2 * MAX_TOKEN_BYTES;
/** Maximum length of a reason in characters. A character has at most 4 bytes. */
export const MAX_REASON_LENGTH = 500;

/** A request proves nothing. It only chooses the image about which the seeder asks Glance. */
export interface SignRequest {
  /**
   * `await`: a download waits for the image. `offer`: the host has cut the image, and sends its own record.
   * `follow`: a peer asks whether the seeder is still signing the image or making its raw image.
   * `deleted`: the host has seen the image deleted. `leave`: the host stops waiting, and reads the origin itself.
   * `refill`: like `await`, but the host also needs the chunks that no peer has.
   * `adopt`: another seeder has signed the image.
   * `copy`: a host will keep this shelved snapshot. The seeder gets its chunks, and keeps them until a host has them.
   */
  readonly kind: 'await' | 'offer' | 'follow' | 'deleted' | 'leave' | 'refill' | 'adopt' | 'replica';
  readonly key: ImageKey;
  /** The host's record of the image or of its raw image. With `follow`, it only selects the content of the proof. */
  readonly offer?: ImageRecord | undefined;
  /** Proves that the host knows the chunks of its offer. `askSeeder` adds it. */
  readonly proof?: Uint8Array | undefined;
  /** With `adopt` and `copy`: a seeder has read the image unasked, so no seeder may do that again. */
  readonly wasReadInBackground?: boolean | undefined;
  /** With `await` and `refill`: no download waits, so a read of the store takes its turn among the unasked ones. */
  readonly isPrefetch?: boolean | undefined;
}

export interface SignAnswer {
  /** `working`: the image is queued or being read. `gone`: Glance has no image with this key. */
  readonly state: 'signed' | 'working' | 'refused' | 'gone';
  /** For operators, with `refused` and `gone`. With `signed` after `follow`: why the image has no raw image. */
  readonly reason: string;
  /** The `SeederObstacle` behind the reason. It is a text, so that a later version can add others. */
  readonly obstacle?: string | undefined;
  /** Bytes that the seeder has read or hashed since its start, of all images. */
  readonly workedBytes: number;
  /** With `working`: the seeder waits for a limit, an offer, a raw image or another seeder. That is no stall. */
  readonly isQueued?: boolean | undefined;
  /** With `working`: by how much `workedBytes` will grow until this image is signed. It is an estimate. */
  readonly aheadBytes?: number | undefined;
  /** The bytes of this image that the seeder has read from the store. With `working`, they are wasted if hosts leave. */
  readonly storeBytes?: number | undefined;
  /** With `working`: the seeder waits for an answer of the store, for this image or for one ahead of it. */
  readonly awaitsStore?: boolean | undefined;
  /** With `working`: the number of downloads that have lately waited for this seeder, including this one. */
  readonly waitingDownloads?: number | undefined;
  /** The secret of the image, for a host that has offered the manifest which the seeder has signed. */
  readonly secret?: Uint8Array | undefined;
}

/** The headers `X-Auth-Token` and `X-Service-Token` of a caller. A Glance without Keystone needs neither. */
export interface GlanceTokens {
  readonly authToken?: string | undefined;
  readonly serviceToken?: string | undefined;
}

/** The answer is the secret of the image, or empty unless Glance lets these tokens download it. */
export interface SecretRequest {
  readonly key: ImageKey;
  readonly tokens: GlanceTokens;
}

const key = pb.mapped<ImageKey, Uint8Array>(pb.bytes(512), { encode: encodeImageKey, decode: decodeImageKey });

const signRequest = pb.message<SignRequest>('SignRequest', {
  kind: [1, pb.oneOf(['await', 'offer', 'follow', 'deleted', 'leave', 'refill', 'adopt', 'replica'])],
  key: [2, key],
  offer: [3, pb.optional(signedRecord)],
  proof: [4, pb.optional(pb.bytes(limits.digestBytes))],
  wasReadInBackground: [5, pb.optional(pb.bool)],
  isPrefetch: [6, pb.optional(pb.bool)],
});

const token = pb.optional(pb.text(MAX_TOKEN_BYTES, /^[ -~]*$/));
const glanceTokens = pb.message<GlanceTokens>('GlanceTokens', { authToken: [1, token], serviceToken: [2, token] });
const secretRequest = pb.message<SecretRequest>('SecretRequest', { key: [1, key], tokens: [2, glanceTokens] });

export const signAnswer: Message<SignAnswer> = pb.message<SignAnswer>('SignAnswer', {
  state: [1, pb.oneOf(['signed', 'working', 'refused', 'gone'])],
  reason: [2, pb.text(4 * MAX_REASON_LENGTH)],
  workedBytes: [3, pb.uint()],
  secret: [4, pb.optional(pb.bytes(limits.digestBytes))],
  aheadBytes: [5, pb.optional(pb.uint())],
  storeBytes: [6, pb.optional(pb.uint())],
  awaitsStore: [7, pb.optional(pb.bool)],
  waitingDownloads: [8, pb.optional(pb.uint())],
  obstacle: [9, pb.optional(pb.text(32))],
  isQueued: [10, pb.optional(pb.bool)],
});

/** The call `images/seeder`. Only `sign` and `secret` have an answer, and a request has at most one of them. */
export interface SeederRequest {
  readonly sign?: SignRequest | undefined;
  readonly secret?: SecretRequest | undefined;
  /** An image that the host is cutting, and will offer. Its size and hash are not known yet. */
  readonly upload?: ImageRef | undefined;
  /** A signed record for whose chunks the host finds no source. */
  readonly noSource?: ImageRecord | undefined;
}

const ref = pb.mapped<ImageRef, string>(pb.text(255), { encode: String, decode: imageRef });

export const seederRequest: Message<SeederRequest> = pb.message<SeederRequest>('SeederRequest', {
  sign: [1, pb.optional(signRequest)],
  upload: [2, pb.optional(ref)],
  noSource: [3, pb.optional(signedRecord)],
  secret: [4, pb.optional(secretRequest)],
});
