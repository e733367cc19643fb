/**
 * Messages of the RPC from a host to a seeder. They are sent only to seeders, because they contain image keys and
 * tokens.
 */
import { decodeImageKey, encodeImageKey, imageRef, limits } from '@quarry/content';
import type { ImageKey, ImageRecord, ImageRef } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { signedRecord } from './blob-messages.ts';

/** The largest tokens are Keystone's PKI tokens, at about 10 KiB. */
const MAX_TOKEN_BYTES = 16_384;
export const MAX_SIGN_MESSAGE_BYTES: number = 4096 + 2 * MAX_TOKEN_BYTES;
/** Maximum length of a reason in characters, each of which takes up to 4 bytes. */
export const MAX_REASON_LENGTH = 500;

/** A signing request is untrusted. It only selects the image that the seeder then checks with Glance. */
export interface SignRequest {
  /**
   * The type of request:
   * - `await`: a download is waiting for the image.
   * - `offer`: the host has chunked the image and sends its own record.
   * - `follow`: a peer checks whether the seeder is still signing the image or building its raw image.
   * - `deleted`: the host has observed that the image was deleted.
   * - `leave`: the host stops waiting and reads from the origin itself.
   * - `refill`: like `await`, but the host also needs the chunks that no peer has.
   * - `adopt`: another seeder has signed the image.
   * - `replica`: a host will store a replica of this shelved snapshot. The seeder fetches the chunks and retains them
   *   until a host has them.
   * - `base`: an instance of this private image is being shelved. The seeder signs the image in the background, so that
   *   later snapshots can borrow from it.
   */
  readonly kind: 'await' | 'offer' | 'follow' | 'deleted' | 'leave' | 'refill' | 'adopt' | 'replica' | 'base';
  readonly key: ImageKey;
  /**
   * The host's own record of the image or its raw image. In a `follow` request, it only selects the content that
   * `proof` covers.
   */
  readonly offer?: ImageRecord | undefined;
  /** Proof that the host knows the chunks of its offer. Added by `askSeeder`. */
  readonly proof?: Uint8Array | undefined;
  /**
   * In an `adopt` or `replica` request: a seeder has already read the image in the background, so no seeder is allowed
   * to do so again.
   */
  readonly wasReadInBackground?: boolean | undefined;
  /**
   * In an `await` or `refill` request: no download is waiting, so any read from the Glance store is queued as a
   * background read.
   */
  readonly isPrefetch?: boolean | undefined;
  /** In an `await` or `refill` request: the host can read the image from Glance itself, and need not wait. */
  readonly canReadOrigin?: boolean | undefined;
  /**
   * With `canReadOrigin`: the download is an unshelve whose disk the host can prepare, provided that the image is
   * signed within this time.
   */
  readonly prepareWithinMs?: number | undefined;
  /** In a `follow` request: another seeder is about to read the image, and asks only for `spentAllowances`. */
  readonly asksForAllowances?: boolean | undefined;
}

export interface SignAnswer {
  /** `working` means that the image is queued or being read. `gone` means that Glance has no image with this key. */
  readonly state: 'signed' | 'working' | 'refused' | 'gone';
  /**
   * An explanation for operators, set if `state` is `refused` or `gone`. In a `signed` response to `follow`, it
   * explains why there is no raw image.
   */
  readonly reason: string;
  /**
   * The `SeederObstacle` code that corresponds to `reason`. It is a plain string so that later versions can add codes.
   */
  readonly obstacle?: string | undefined;
  /** Total bytes that the seeder has read or hashed since startup, across all images. */
  readonly workedBytes: number;
  /**
   * If `state` is `working`: whether the seeder is waiting for a rate limit, an offer, a raw image or another seeder,
   * which does not count as a stall.
   */
  readonly isQueued?: boolean | undefined;
  /** If `state` is `working`: an estimate of how much `workedBytes` will grow before this image is signed. */
  readonly aheadBytes?: number | undefined;
  /**
   * Bytes of this image that the seeder has read from the Glance store. While `state` is `working`, these bytes are
   * wasted if the hosts stop waiting.
   */
  readonly storeBytes?: number | undefined;
  /**
   * If `state` is `working`: whether the seeder is waiting for a response from the Glance store, for this image or one
   * ahead of it in the queue.
   */
  readonly awaitsStore?: boolean | undefined;
  /** The allowances for background reads of the image that this seeder has spent: `private`, `public` or `daily`. */
  readonly spentAllowances?: readonly string[] | undefined;
  /** The image's secret. Sent only to a host that offered the manifest that the seeder signed. */
  readonly secret?: Uint8Array | undefined;
}

/** A caller's `X-Auth-Token` and `X-Service-Token` headers. Neither is required if Glance runs without Keystone. */
export interface GlanceTokens {
  readonly authToken?: string | undefined;
  readonly serviceToken?: string | undefined;
}

/** Requests an image's secret. The response is empty unless Glance allows these tokens to download the image. */
export interface SecretRequest {
  readonly key: ImageKey;
  readonly tokens: GlanceTokens;
}

const key = pb.mapped<ImageKey, Uint8Array>(pb.bytes(512), { encode: encodeImageKey, decode: decodeImageKey });

const signRequest = pb.message<SignRequest>('SignRequest', {
  kind: [1, pb.oneOf(['await', 'offer', 'follow', 'deleted', 'leave', 'refill', 'adopt', 'replica', 'base'])],
  key: [2, key],
  offer: [3, pb.optional(signedRecord)],
  proof: [4, pb.optional(pb.bytes(limits.digestBytes))],
  wasReadInBackground: [5, pb.optional(pb.bool)],
  isPrefetch: [6, pb.optional(pb.bool)],
  canReadOrigin: [7, pb.optional(pb.bool)],
  prepareWithinMs: [8, pb.optional(pb.uint())],
  asksForAllowances: [9, pb.optional(pb.bool)],
});

const token = pb.optional(pb.text(MAX_TOKEN_BYTES, /^[ -~]*$/));
const glanceTokens = pb.message<GlanceTokens>('GlanceTokens', { authToken: [1, token], serviceToken: [2, token] });
const secretRequest = pb.message<SecretRequest>('SecretRequest', { key: [1, key], tokens: [2, glanceTokens] });

const names = pb.mapped<readonly string[], string>(pb.text(64), {
  encode: (all) => all.join(' '),
  decode: (text) => text.match(/\S+/g) ?? [],
});

export const signAnswer: Message<SignAnswer> = pb.message<SignAnswer>('SignAnswer', {
  state: [1, pb.oneOf(['signed', 'working', 'refused', 'gone'])],
  reason: [2, pb.text(4 * MAX_REASON_LENGTH)],
  workedBytes: [3, pb.uint()],
  secret: [4, pb.optional(pb.bytes(limits.digestBytes))],
  aheadBytes: [5, pb.optional(pb.uint())],
  storeBytes: [6, pb.optional(pb.uint())],
  awaitsStore: [7, pb.optional(pb.bool)],
  obstacle: [9, pb.optional(pb.text(32))],
  isQueued: [10, pb.optional(pb.bool)],
  spentAllowances: [11, pb.optional(names)],
});

/**
 * A request of the `images/seeder` RPC. Only `sign` and `secret` produce a response, and at most one of the two is set.
 */
export interface SeederRequest {
  readonly sign?: SignRequest | undefined;
  readonly secret?: SecretRequest | undefined;
  /** An image that the host is chunking and will offer. Its size and hash are not known yet. */
  readonly upload?: ImageRef | undefined;
  /** A signed record whose chunks the host cannot find a source for. */
  readonly noSource?: ImageRecord | undefined;
}

const ref = pb.mapped<ImageRef, string>(pb.text(255), { encode: String, decode: imageRef });

export const seederRequest: Message<SeederRequest> = pb.message<SeederRequest>('SeederRequest', {
  sign: [1, pb.optional(signRequest)],
  upload: [2, pb.optional(ref)],
  noSource: [3, pb.optional(signedRecord)],
  secret: [4, pb.optional(secretRequest)],
});
