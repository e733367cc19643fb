import { ByteWriter, idBytes, imageLocatorFrom, limits, locatorBytes, packIdFrom, packLocator } from '@quarry/content';
import type { FinishedPack, ImageLocator, PeerId } from '@quarry/content';
import { parseMessage, PROOF_BYTES, readList, readPeerId, readText } from './message.ts';
import { protocolLimits } from './protocols.ts';

/** A question about the one node that reads an image from its origin. */
export type ReaderAsk =
  | {
      /** Which node is it? The answerer decides. */
      readonly kind: 'who';
      readonly locator: ImageLocator;
      /** The reader that the asker has given up on; undefined if there is none. */
      readonly instead: PeerId | undefined;
    }
  | {
      /** Asks the reader for its progress. */
      readonly kind: 'progress';
      readonly locator: ImageLocator;
      /** Shows the answerer that the asker knows the image's key: 32 bytes. */
      readonly proof: Uint8Array;
      /** Number of packs that earlier answers have named. */
      readonly knownPacks: number;
    };

export type ReaderAnswer =
  | { readonly kind: 'reader'; readonly peer: PeerId }
  /** The answerer does not read this image, or the proof is wrong. */
  | { readonly kind: 'absent' }
  | {
      readonly kind: 'reading';
      /** Time without progress in milliseconds. */
      readonly idleMs: number;
      readonly packs: readonly FinishedPack[];
    };

const WHO = 0;
const PROGRESS = 1;
const READER = 0;
const ABSENT = 2;
const READING = 3;
const PUBLIC = 0;
const PRIVATE = 1;
const PACK_BYTES = 1 + limits.digestBytes;
export const MAX_READER_ASK_BYTES: number = 1 + limits.digestBytes + 1 + protocolLimits.maxPeerIdBytes;
export const MAX_READER_ANSWER_BYTES: number = 32 + protocolLimits.maxReaderPacks * PACK_BYTES;

export function encodeReaderAsk(ask: ReaderAsk): Uint8Array {
  const writer = new ByteWriter(MAX_READER_ASK_BYTES);
  writer.u8(ask.kind === 'who' ? WHO : PROGRESS);
  writer.raw(locatorBytes(ask.locator));
  if (ask.kind === 'who') {
    writer.text(ask.instead ?? '');
  } else {
    writer.raw(ask.proof);
    writer.varint(ask.knownPacks);
  }
  return writer.finish();
}

export function decodeReaderAsk(bytes: Uint8Array): ReaderAsk {
  return parseMessage('question about the reader of an image', bytes, MAX_READER_ASK_BYTES, (reader): ReaderAsk => {
    const kind = reader.u8();
    if (kind !== WHO && kind !== PROGRESS) throw reader.malformed(`is of the unknown kind ${kind}`);
    const locator = imageLocatorFrom(reader.view(limits.digestBytes));
    if (kind === WHO) {
      const instead = readText(reader, 'peer id', protocolLimits.maxPeerIdBytes);
      return { kind: 'who', locator, instead: instead === '' ? undefined : (instead as PeerId) };
    }
    return { kind: 'progress', locator, proof: reader.copy(PROOF_BYTES), knownPacks: reader.varint() };
  });
}

export function encodeReaderAnswer(answer: ReaderAnswer): Uint8Array {
  const writer = new ByteWriter();
  switch (answer.kind) {
    case 'reader':
      writer.u8(READER);
      writer.text(answer.peer);
      break;
    case 'absent':
      writer.u8(ABSENT);
      break;
    case 'reading':
      writer.u8(READING);
      writer.varint(answer.idleMs);
      writer.varint(answer.packs.length);
      for (const { id, secret } of answer.packs) {
        writer.u8(secret ? PRIVATE : PUBLIC);
        writer.raw(secret ?? idBytes(id));
      }
  }
  return writer.finish();
}

export function decodeReaderAnswer(bytes: Uint8Array): ReaderAnswer {
  return parseMessage('answer about the reader of an image', bytes, MAX_READER_ANSWER_BYTES, (reader): ReaderAnswer => {
    const status = reader.u8();
    if (status === READER) return { kind: 'reader', peer: readPeerId(reader) };
    if (status === ABSENT) return { kind: 'absent' };
    if (status !== READING) throw reader.malformed(`has the unknown status ${status}`);
    const idleMs = reader.varint();
    const packs = readList(reader, 'packs', { max: protocolLimits.maxReaderPacks, itemBytes: PACK_BYTES }, () => {
      const kind = reader.u8();
      if (kind !== PUBLIC && kind !== PRIVATE) throw reader.malformed(`names a pack of the unknown kind ${kind}`);
      const name = reader.copy(limits.digestBytes);
      return kind === PUBLIC ? { id: packIdFrom(name), secret: undefined } : { id: packLocator(name), secret: name };
    });
    return { kind: 'reading', idleMs, packs };
  });
}

/** A request to a node that keeps the sealed parts of private images. */
export type SealedAsk =
  /** Sends the parts that it keeps. There may be several, of different authors: `index` 0 names the latest. */
  | { readonly kind: 'get'; readonly locator: ImageLocator; readonly index: number }
  /** Keeps the sealed parts in `body`. */
  | { readonly kind: 'put'; readonly locator: ImageLocator; readonly body: Uint8Array };

const GET = 0;
const PUT = 1;
const HEAD_BYTES = 1 + limits.digestBytes;
export const MAX_SEALED_ASK_BYTES: number = HEAD_BYTES + protocolLimits.maxSealedBytes;

export function encodeSealedAsk(ask: SealedAsk): Uint8Array {
  const writer = new ByteWriter(HEAD_BYTES + (ask.kind === 'put' ? ask.body.length : 1));
  writer.u8(ask.kind === 'get' ? GET : PUT);
  writer.raw(locatorBytes(ask.locator));
  if (ask.kind === 'get') writer.u8(ask.index);
  else writer.raw(ask.body);
  return writer.finish();
}

/** The body is a view of `bytes`. */
export function decodeSealedAsk(bytes: Uint8Array): SealedAsk {
  return parseMessage('request about sealed parts', bytes, MAX_SEALED_ASK_BYTES, (reader): SealedAsk => {
    const kind = reader.u8();
    const locator = imageLocatorFrom(reader.view(limits.digestBytes));
    if (kind === GET) return { kind: 'get', locator, index: reader.u8() };
    if (kind !== PUT) throw reader.malformed(`is of the unknown kind ${kind}`);
    return { kind: 'put', locator, body: reader.view(reader.remaining) };
  });
}

/** The answer to an accepted `put`. A `get` is answered with the sealed parts. Refusals are empty. */
export const SEALED_KEPT: Uint8Array = Uint8Array.of(1);
