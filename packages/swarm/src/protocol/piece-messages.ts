import {
  ByteWriter,
  fullPieceMask,
  idBytes,
  maskedBytes,
  packIdFrom,
  sealFrame,
  sealPiece,
  verifyFrame,
  verifyPiece,
} from '@quarry/content';
import type { Encoding, PackDescriptor, PackId, ByteReader, PeerId, VerifiedPiece } from '@quarry/content';
import { SwarmError } from '../swarm-error.ts';
import { parseMessage, PROOF_BYTES, readList, readPeerId } from './message.ts';
import { protocolLimits } from './protocols.ts';
import { readPackHaves, writePackHaves } from './haves-message.ts';
import type { PackHave } from './haves-message.ts';
import { readPieceSet, writePieceSet } from './piece-set.ts';
import type { PieceSet } from './piece-set.ts';

interface GetPiece {
  readonly pack: PackId;
  readonly piece: number;
  /** The requested chunks. Never 0. */
  readonly mask: number;
  /** Proof that the asker knows the secret of a private pack: 32 bytes. */
  readonly proof?: Uint8Array | undefined;
}

type PieceAnswer =
  /** The requested chunks one after the other. `zstd`: one frame with the whole piece. */
  | { readonly kind: 'piece'; readonly encoding: Encoding; readonly body: Uint8Array }
  /** All slots are in use, and this number of requests is waiting. */
  | { readonly kind: 'busy'; readonly queueLength: number }
  | { readonly kind: 'absent' }
  /** This asker may not have the pack. */
  | { readonly kind: 'refused' };

const PIECE = 0;
const BUSY = 1;
const ABSENT = 2;
const REFUSED = 3;

const PLAIN_BYTES = 35;
/** Maximum size, with a proof. */
export const GET_PIECE_BYTES: number = PLAIN_BYTES + PROOF_BYTES;

export function encodeGetPiece(request: GetPiece): Uint8Array {
  const writer = new ByteWriter(GET_PIECE_BYTES);
  writer.raw(idBytes(request.pack));
  writer.u8(request.piece);
  writer.u16(request.mask);
  if (request.proof) writer.raw(request.proof);
  return writer.finish();
}

export function decodeGetPiece(bytes: Uint8Array): GetPiece {
  return parseMessage('request for a piece', bytes, GET_PIECE_BYTES, (reader) => {
    const pack = packIdFrom(reader.view(32));
    const piece = reader.u8();
    const mask = reader.u16();
    if (mask === 0) throw reader.malformed('asks for no chunk');
    if (reader.remaining === 0) return { pack, piece, mask };
    return { pack, piece, mask, proof: reader.copy(PROOF_BYTES) };
  });
}

/** The bytes before the body. The sender adds the body in parts. */
export function encodePieceHead(encoding: Encoding): Uint8Array {
  return Uint8Array.of(PIECE, encodingCode(encoding));
}

export function encodePieceRefusal(answer: Exclude<PieceAnswer, { readonly kind: 'piece' }>): Uint8Array {
  const writer = new ByteWriter(12);
  if (answer.kind === 'busy') {
    writer.u8(BUSY);
    writer.varint(answer.queueLength);
  } else writer.u8(answer.kind === 'absent' ? ABSENT : REFUSED);
  return writer.finish();
}

/** The body is a view of `bytes`. */
export function decodePieceAnswer(bytes: Uint8Array): PieceAnswer {
  return parseMessage('answer with a piece', bytes, protocolLimits.maxPieceAnswerBytes, (reader): PieceAnswer => {
    const status = reader.u8();
    switch (status) {
      case PIECE: {
        const encoding = readEncoding(reader);
        return { kind: 'piece', encoding, body: reader.view(reader.remaining) };
      }
      case BUSY:
        return { kind: 'busy', queueLength: reader.varint() };
      case ABSENT:
        return { kind: 'absent' };
      case REFUSED:
        return { kind: 'refused' };
      default:
        throw reader.malformed(`has the unknown status ${status}`);
    }
  });
}

/**
 * Checks the piece of an answer against its digests. `isHashed`: the bulk thread has just checked these bytes.
 * @throws ContentError CONTENT_MALFORMED, CONTENT_DIGEST_MISMATCH; SwarmError SWARM_BAD_MESSAGE
 */
export function verified(
  descriptor: PackDescriptor,
  answer: { readonly piece: number; readonly mask: number; readonly encoding: Encoding; readonly body: Uint8Array },
  isHashed = false,
): VerifiedPiece {
  const { piece, mask, encoding, body } = answer;
  if (encoding === 'plain')
    return isHashed ? sealPiece(descriptor, piece, body, mask) : verifyPiece(descriptor, piece, mask, body);
  if (mask === fullPieceMask(descriptor, piece)) return (isHashed ? sealFrame : verifyFrame)(descriptor, piece, body);
  throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer sent a frame of a part of a piece', {
    details: { pack: descriptor.id, piece, mask },
  });
}

const CODES: Readonly<Record<Encoding, number>> = { plain: 0, zstd: 1 };

/** The number that stands for an encoding in messages. */
export function encodingCode(encoding: Encoding): number {
  return CODES[encoding];
}

export function readEncoding(reader: ByteReader): Encoding {
  const code = reader.u8();
  if (code === CODES.plain) return 'plain';
  if (code === CODES.zstd) return 'zstd';
  throw reader.malformed(`has the unknown encoding ${code}`);
}

/** One pack in a standing ask to a seeder. */
export interface AskedPack {
  readonly pack: PackId;
  /** Chunks that the asker needs and that no node is known to have. */
  readonly need: PieceSet;
  /** Chunks that the asker has. They show which pieces arrived. */
  readonly have: PieceSet;
  /** Proof that the asker knows the secret of a private pack: 32 bytes. Only in an ask. */
  readonly proof?: Uint8Array | undefined;
}

export interface Ask {
  readonly packs: readonly AskedPack[];
  /** Peers that sent wrong bytes to the asker. */
  readonly distrusts: readonly PeerId[];
  /**
   * Number of answers from this seeder that are on their way or being written. Earlier pieces that `have` does not
   * show are lost.
   */
  readonly arriving: number;
  /** Whether the asker receives fast enough for several pieces in one answer. */
  readonly isFast: boolean;
}

export type AskAnswer =
  /** Chunks that the seeder chose, encoded as in the answer to a request for a piece. */
  | {
      readonly kind: 'given';
      readonly encoding: Encoding;
      readonly pack: PackId;
      readonly piece: number;
      readonly mask: number;
      /** Number of following pieces of which the body has the same chunks. 0 for a frame. */
      readonly more: number;
      readonly body: Uint8Array;
    }
  /** All slots are taken. The asker should ask again, and keeps its place. */
  | { readonly kind: 'wait'; readonly ahead: number }
  /** All needed chunks were given to other nodes. `lacking` are those that the seeder does not have. */
  | { readonly kind: 'dry'; readonly lacking: readonly PackHave[] };

const GIVEN = 0;
const WAIT = 1;
const DRY = 2;
/** The highest bit of the first byte of an ask. */
const FAST = 128;

export function encodeAsk({ packs, distrusts, arriving, isFast }: Ask): Uint8Array {
  const writer = new ByteWriter(9 + packs.length * 112);
  writer.u8(Math.min(arriving, FAST - 1) + (isFast ? FAST : 0));
  writeAskedPacks(writer, packs);
  writer.varint(distrusts.length);
  for (const peer of distrusts) writer.text(peer);
  for (const { proof } of packs) {
    writer.u8(proof ? 1 : 0);
    if (proof) writer.raw(proof);
  }
  return writer.finish();
}

export function decodeAsk(bytes: Uint8Array): Ask {
  const { maxAskBytes, maxAskPacks, maxDistrusts } = protocolLimits;
  return parseMessage('ask', bytes, maxAskBytes, (reader) => {
    const first = reader.u8();
    const state = { arriving: first % FAST, isFast: first >= FAST };
    const packs = readAskedPacks(reader, maxAskPacks);
    const distrusts = readList(reader, 'distrusts', { max: maxDistrusts, itemBytes: 2 }, () => readPeerId(reader));
    return { packs: packs.map((asked) => ({ ...asked, proof: readProof(reader) })), distrusts, ...state };
  });
}

function readProof(reader: ByteReader): Uint8Array | undefined {
  const kind = reader.u8();
  if (kind > 1) throw reader.malformed(`has a proof of the unknown kind ${kind}`);
  return kind === 1 ? reader.copy(PROOF_BYTES) : undefined;
}

/** Size of the head of a given piece. A shorter answer may still be a refusal. */
export const GIVEN_HEAD_BYTES = 38;

/** Encodes the head of a given piece. The seeder sends the body after it. */
export function encodeGivenHead(given: Omit<AskAnswer & { kind: 'given' }, 'kind' | 'body'>): Uint8Array {
  const writer = new ByteWriter(GIVEN_HEAD_BYTES);
  writer.u8(GIVEN);
  writer.u8(encodingCode(given.encoding));
  writer.raw(idBytes(given.pack));
  writer.u8(given.piece);
  writer.u16(given.mask);
  writer.u8(given.more);
  return writer.finish();
}

/** Like `verified`, for all pieces of a seeder's answer. */
export function verifiedGift(
  descriptor: PackDescriptor,
  given: AskAnswer & { readonly kind: 'given' },
  isHashed = false,
): VerifiedPiece[] {
  const last = given.piece + given.more;
  if (last >= descriptor.pieceCount || given.mask & ~fullPieceMask(descriptor, last))
    throw new SwarmError('SWARM_BAD_MESSAGE', 'the seeder sent chunks that the pack does not have');
  const pieces: VerifiedPiece[] = [];
  for (let piece = given.piece, at = 0; piece <= last; piece += 1) {
    const end = piece === last ? given.body.length : at + maskedBytes(descriptor, piece, given.mask);
    pieces.push(verified(descriptor, { ...given, piece, body: given.body.subarray(at, end) }, isHashed));
    at = end;
  }
  return pieces;
}

export function encodeAskRefusal(answer: Exclude<AskAnswer, { readonly kind: 'given' }>): Uint8Array {
  const writer = new ByteWriter();
  if (answer.kind === 'wait') {
    writer.u8(WAIT);
    writer.varint(answer.ahead);
  } else {
    writer.u8(DRY);
    writePackHaves(writer, answer.lacking);
  }
  return writer.finish();
}

/** Decodes an answer. The body is a view of `bytes`. */
export function decodeAskAnswer(bytes: Uint8Array): AskAnswer {
  const { maxAskAnswerBytes, maxAskPacks } = protocolLimits;
  return parseMessage('answer to an ask', bytes, maxAskAnswerBytes, (reader): AskAnswer => {
    const status = reader.u8();
    switch (status) {
      case GIVEN: {
        const encoding = readEncoding(reader);
        const pack = packIdFrom(reader.view(32));
        const piece = reader.u8();
        const mask = reader.u16();
        if (mask === 0) throw reader.malformed('gives no chunk');
        const more = reader.u8();
        if (more > 0 && encoding !== 'plain') throw reader.malformed('has a frame of several pieces');
        return { kind: 'given', encoding, pack, piece, mask, more, body: reader.view(reader.remaining) };
      }
      case WAIT:
        return { kind: 'wait', ahead: reader.varint() };
      case DRY:
        return { kind: 'dry', lacking: readPackHaves(reader, maxAskPacks) };
      default:
        throw reader.malformed(`has the unknown status ${status}`);
    }
  });
}

export function writeAskedPacks(writer: ByteWriter, packs: readonly AskedPack[]): void {
  writer.varint(packs.length);
  for (const { pack, need, have } of packs) {
    writer.raw(idBytes(pack));
    writePieceSet(writer, need);
    writePieceSet(writer, have);
  }
}

export function readAskedPacks(reader: ByteReader, max: number): AskedPack[] {
  const seen = new Set<PackId>();
  return readList(reader, 'packs', { max, itemBytes: 36 }, () => {
    const pack = packIdFrom(reader.view(32));
    if (seen.has(pack)) throw reader.malformed('names a pack twice');
    seen.add(pack);
    return { pack, need: readPieceSet(reader), have: readPieceSet(reader) };
  });
}
