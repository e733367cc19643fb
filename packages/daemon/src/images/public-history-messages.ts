/** Request and response messages for the `was-public` call. */
import { imageRef, type ImageRef } from '@quarry/content';
import { pb, type Message } from '@quarry/network/messages';
import type { DiskFingerprint } from '@quarry/nova/host';

interface WasPublicRequest {
  readonly image: ImageRef;
}

interface WasPublicAnswer {
  /** The public contents, if the seeder knows them. */
  readonly fingerprint?: DiskFingerprint | undefined;
}

export const wasPublicRequest: Message<WasPublicRequest> = pb.message<WasPublicRequest>('WasPublicRequest', {
  image: [1, pb.mapped<ImageRef, string>(pb.text(255), { encode: String, decode: imageRef })],
});

const fingerprint = pb.message<DiskFingerprint>('DiskFingerprint', {
  rawBytes: [1, pb.uint()],
  digest: [2, pb.text(64)],
});

export const wasPublicAnswer: Message<WasPublicAnswer> = pb.message<WasPublicAnswer>('WasPublicAnswer', {
  // Do not reuse field 1, which build a02695764 sends.
  fingerprint: [2, pb.optional(fingerprint)],
});
