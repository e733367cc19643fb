/** Request and response messages of the `pin` call. */
import { decodeImageRecord, encodeImageRecord, imageRef, limits } from '@quarry/content';
import type { ImageRecord, ImageRef } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import { pinOwners, pinStates } from './pin.ts';
import type { PinAnswer, PinName, PinRequest, PinStatus, ShelvedOn, WantedPin } from './pin.ts';

/** Maximum number of pins in each list of a request. */
export const MAX_NAMED_PINS = 256;
export const MAX_LISTED_PINS = 16_384;
export const MAX_REASON_BYTES = 255;
export const MAX_WAIT_MS = 3000;

const owner = pb.oneOf(pinOwners);
const image = pb.mapped<ImageRef, string>(pb.text(255), { encode: String, decode: imageRef });
/** Decoding does not verify the signature. The host verifies it once for each new pin. */
const record = pb.mapped<ImageRecord, Uint8Array>(pb.bytes(limits.maxImageRecordBytes), {
  encode: encodeImageRecord,
  decode: decodeImageRecord,
});

const shelvedOn = pb.optional(pb.message<ShelvedOn>('ShelvedOn', { host: [1, pb.text(128)], group: [2, pb.text(64)] }));

const wantedPin = pb.message<WantedPin>('WantedPin', {
  owner: [1, owner],
  record: [2, record],
  lifeMs: [3, pb.limit],
  shelvedOn: [4, shelvedOn],
  baseImage: [5, pb.optional(image)],
});

const pinName = pb.message<PinName>('PinName', { owner: [1, owner], image: [2, image], manifest: [3, pb.id()] });

export const pinRequest: Message<PinRequest> = pb.message<PinRequest>('PinRequest', {
  add: [1, pb.repeated(wantedPin, MAX_NAMED_PINS)],
  remove: [2, pb.repeated(pinName, MAX_NAMED_PINS)],
  isListing: [3, pb.bool],
  waitMs: [4, pb.uint(MAX_WAIT_MS)],
});

const pinStatus = pb.message<PinStatus>('PinStatus', {
  owner: [1, owner],
  image: [2, image],
  manifest: [3, pb.id()],
  requester: [4, pb.text(128)],
  state: [5, pb.oneOf(pinStates)],
  reason: [6, pb.text(MAX_REASON_BYTES)],
  wantedBytes: [7, pb.uint()],
  presentBytes: [8, pb.uint()],
  lifeMs: [9, pb.limit],
  shelvedOn: [10, shelvedOn],
  isPartial: [11, pb.bool],
});

export const pinAnswer: Message<PinAnswer> = pb.message<PinAnswer>('PinAnswer', {
  pins: [1, pb.repeated(pinStatus, MAX_LISTED_PINS)],
  capacityBytes: [2, pb.optional(pb.uint())],
  capacityWithBasesBytes: [3, pb.optional(pb.uint())],
  isVacating: [4, pb.optional(pb.bool)],
});
