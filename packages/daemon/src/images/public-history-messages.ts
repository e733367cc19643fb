/** Request and response messages for the `was-public` call. */
import { imageRef, type ImageRef } from '@quarry/content';
import { pb, type Message } from '@quarry/network/messages';

interface WasPublicRequest {
  readonly image: ImageRef;
}

interface WasPublicAnswer {
  readonly wasPublic: boolean;
}

export const wasPublicRequest: Message<WasPublicRequest> = pb.message<WasPublicRequest>('WasPublicRequest', {
  image: [1, pb.mapped<ImageRef, string>(pb.text(255), { encode: String, decode: imageRef })],
});

export const wasPublicAnswer: Message<WasPublicAnswer> = pb.message<WasPublicAnswer>('WasPublicAnswer', {
  wasPublic: [1, pb.bool],
});
