import {
  ByteWriter,
  decodeImageRecord,
  decodeManifest,
  encodeImageRecord,
  encodeManifest,
  idBytes,
  limits,
  manifestIdFrom,
} from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId } from '@quarry/content';
import { parseMessage, readText } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** Asks a node to fetch and keep an image, or how far it is with that. */
export type HoldMessage =
  | { readonly kind: 'hold'; readonly record: ImageRecord; readonly manifest: Manifest }
  | { readonly kind: 'status'; readonly manifest: ManifestId };

export type HoldAnswer = { readonly kind: 'accepted' } | { readonly kind: 'refused'; readonly reason: string };

/** Progress of a node that keeps an image for another one. */
export interface HoldState {
  readonly kind: 'fetching' | 'complete' | 'failed';
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

/** `absent`: the node does not keep this image for the asker. */
export type HoldReply = HoldAnswer | HoldState | { readonly kind: 'absent' };

const HOLD = 0;
const STATUS = 1;
const ACCEPTED = 0;
const REFUSED = 1;
const ABSENT = 2;
const STATES: readonly HoldState['kind'][] = ['fetching', 'complete', 'failed'];
const FIRST_STATE = 3;
const MAX_REASON_BYTES = 255;
export const MAX_HOLD_ANSWER_BYTES = 272;

export function encodeHoldMessage(message: HoldMessage): Uint8Array {
  const writer = new ByteWriter();
  if (message.kind === 'status') {
    writer.u8(STATUS);
    writer.raw(idBytes(message.manifest));
    return writer.finish();
  }
  writer.u8(HOLD);
  writer.sized(encodeImageRecord(message.record));
  writer.raw(encodeManifest(message.manifest));
  return writer.finish();
}

/** Checks that the manifest belongs to the record. Does not verify the signature of the record. */
export function decodeHoldMessage(bytes: Uint8Array): HoldMessage {
  return parseMessage('request to hold an image', bytes, protocolLimits.maxHoldBytes, (reader): HoldMessage => {
    const kind = reader.u8();
    if (kind === STATUS) return { kind: 'status', manifest: manifestIdFrom(reader.view(limits.digestBytes)) };
    if (kind !== HOLD) throw reader.malformed(`is of the unknown kind ${kind}`);
    const record = decodeImageRecord(reader.sized('record', limits.maxImageRecordBytes));
    const manifest = decodeManifest(reader.view(reader.remaining), record.manifest);
    return { kind: 'hold', record, manifest };
  });
}

export function encodeHoldReply(reply: HoldReply): Uint8Array {
  const writer = new ByteWriter();
  switch (reply.kind) {
    case 'accepted':
      writer.u8(ACCEPTED);
      break;
    case 'refused':
      writer.u8(REFUSED);
      writer.text(shortened(reply.reason));
      break;
    case 'absent':
      writer.u8(ABSENT);
      break;
    default:
      writer.u8(FIRST_STATE + STATES.indexOf(reply.kind));
      writer.varint(reply.wantedBytes);
      writer.varint(reply.presentBytes);
  }
  return writer.finish();
}

export function decodeHoldReply(bytes: Uint8Array): HoldReply {
  return parseMessage('answer about holding an image', bytes, MAX_HOLD_ANSWER_BYTES, (reader): HoldReply => {
    const status = reader.u8();
    if (status === ACCEPTED) return { kind: 'accepted' };
    if (status === REFUSED) return { kind: 'refused', reason: readText(reader, 'reason', MAX_REASON_BYTES) };
    if (status === ABSENT) return { kind: 'absent' };
    const kind = STATES[status - FIRST_STATE];
    if (kind === undefined) throw reader.malformed(`has the unknown status ${status}`);
    return { kind, wantedBytes: reader.varint(), presentBytes: reader.varint() };
  });
}

/** Limits the length of a reason, and replaces line breaks by spaces. */
function shortened(reason: string): string {
  let text = '';
  let left = MAX_REASON_BYTES;
  for (const character of reason.toWellFormed()) {
    const code = character.codePointAt(0) ?? 0;
    const shown = code < 0x20 || code === 0x7f ? ' ' : character;
    left -= Buffer.byteLength(shown);
    if (left < 0) break;
    text += shown;
  }
  return text;
}

/**
 * Limits the speed at which a member fetches an image for this node, or releases the image. May be sent before the
 * request to hold it.
 */
export type SteerMessage =
  | {
      readonly kind: 'pace';
      readonly manifest: ManifestId;
      /** Limit on data from the network. An integer above 0, or Infinity. */
      readonly bytesPerSecond: number;
    }
  | { readonly kind: 'release'; readonly manifest: ManifestId };

const PACE = 0;
const RELEASE = 1;
const NO_LIMIT = 0;
export const STEER_BYTES = 48;

export function encodeSteerMessage(message: SteerMessage): Uint8Array {
  const writer = new ByteWriter(STEER_BYTES);
  writer.u8(message.kind === 'pace' ? PACE : RELEASE);
  writer.raw(idBytes(message.manifest));
  if (message.kind === 'pace')
    writer.varint(message.bytesPerSecond === Infinity ? NO_LIMIT : Math.max(1, Math.floor(message.bytesPerSecond)));
  return writer.finish();
}

export function decodeSteerMessage(bytes: Uint8Array): SteerMessage {
  return parseMessage('word on an image that is held', bytes, STEER_BYTES, (reader): SteerMessage => {
    const kind = reader.u8();
    if (kind !== PACE && kind !== RELEASE) throw reader.malformed(`is of the unknown kind ${kind}`);
    const manifest = manifestIdFrom(reader.view(limits.digestBytes));
    if (kind === RELEASE) return { kind: 'release', manifest };
    const rate = reader.varint();
    return { kind: 'pace', manifest, bytesPerSecond: rate === NO_LIMIT ? Infinity : rate };
  });
}
