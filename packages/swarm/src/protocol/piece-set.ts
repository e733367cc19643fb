import { limits } from '@quarry/content';
import type { ByteReader, ByteWriter } from '@quarry/content';
import type { PieceMask } from '../scheduler/fetch-events.ts';
import { fullMask } from '../scheduler/piece-masks.ts';
import type { PackShape, PieceMasks } from '../scheduler/piece-masks.ts';

/**
 * A set of chunks of one pack in a message. It can be decoded without the descriptor. Contains a bit for each complete
 * piece, and a mask for each other one. A pack of 256 MiB takes little more than 32 bytes.
 */
export interface PieceSet {
  /** One bit per piece, with piece 0 in the lowest bit of the first byte. Does not end with a zero byte. */
  readonly whole: Uint8Array;
  /** Pieces of which only some chunks are in the set, in ascending order. */
  readonly partial: readonly { readonly piece: number; readonly mask: number }[];
}

const NONE: PieceSet['partial'] = Object.freeze([]);

export const emptyPieceSet: PieceSet = Object.freeze({ whole: new Uint8Array(0), partial: NONE });

const MAX_WHOLE_BYTES = limits.maxPiecesPerPack / 8;

/** All pieces of a full pack. Shared, because most reports are of complete packs. */
const fullPieceSet: PieceSet = Object.freeze({ whole: new Uint8Array(MAX_WHOLE_BYTES).fill(0xff), partial: NONE });

export function pieceSetOf(masks: PieceMasks, shape: PackShape): PieceSet {
  const whole = new Uint8Array(MAX_WHOLE_BYTES);
  const partial: { piece: number; mask: number }[] = [];
  let length = 0;
  for (let piece = 0; piece < masks.length; piece += 1) {
    const mask = masks[piece] ?? 0;
    if (mask === 0) continue;
    if (mask === fullMask(shape, piece)) {
      whole[piece >> 3] = (whole[piece >> 3] ?? 0) | (1 << (piece & 7));
      length = (piece >> 3) + 1;
    } else partial.push({ piece, mask });
  }
  return { whole: whole.slice(0, length), partial };
}

/** Ignores pieces and chunks that the pack does not have, because the set comes from another node. */
export function masksFrom(set: PieceSet, shape: PackShape): PieceMasks {
  const masks = new Uint16Array(shape.pieceCount);
  const end = Math.min(masks.length, 8 * set.whole.length);
  for (let piece = 0; piece < end; piece += 1) {
    if (isWhole(set, piece)) masks[piece] = fullMask(shape, piece);
  }
  for (const { piece, mask } of set.partial) {
    if (piece < masks.length) masks[piece] = mask & fullMask(shape, piece);
  }
  return masks;
}

/**
 * The pieces in which two sets differ, with their chunks in the second one. Creates few objects, because every node
 * calls this for each report of each peer. That was an eighth of all memory that a busy node allocated.
 */
export function changedPieces(before: PieceSet, after: PieceSet, shape: PackShape): PieceMask[] {
  const pieces: PieceMask[] = [];
  let [earlier, later] = [0, 0];
  for (let piece = 0; piece < shape.pieceCount; piece += 1) {
    const full = fullMask(shape, piece);
    let was = isWhole(before, piece) ? full : 0;
    let is = isWhole(after, piece) ? full : 0;
    const old = before.partial[earlier];
    if (old?.piece === piece) {
      was |= old.mask & full;
      earlier += 1;
    }
    const now = after.partial[later];
    if (now?.piece === piece) {
      is |= now.mask & full;
      later += 1;
    }
    if (was !== is) pieces.push({ piece, mask: is });
  }
  return pieces;
}

export function isEmptyPieceSet(set: PieceSet): boolean {
  return set.whole.length === 0 && set.partial.length === 0;
}

export function writePieceSet(writer: ByteWriter, set: PieceSet): void {
  writer.u8(set.whole.length);
  writer.raw(set.whole);
  writer.varint(set.partial.length);
  // An iterator would create an object for each step.
  for (let i = 0; i < set.partial.length; i += 1) {
    const { piece, mask } = set.partial[i] as PieceMask;
    writer.u8(piece);
    writer.u16(mask);
  }
}

/** Copies the data, so that the set does not keep the message in memory. */
export function readPieceSet(reader: ByteReader): PieceSet {
  const length = reader.u8();
  if (length > MAX_WHOLE_BYTES) throw reader.malformed(`has a have-map of ${length} bytes`);
  const whole = new Uint8Array(reader.view(length));
  if (length > 0 && whole[length - 1] === 0) throw reader.malformed('has a have-map that is longer than it must be');
  const count = reader.count('partial pieces', limits.maxPiecesPerPack, 3);
  const partial: { piece: number; mask: number }[] = [];
  let last = -1;
  for (let i = 0; i < count; i += 1) {
    const piece = reader.u8();
    const mask = reader.u16();
    if (piece <= last) throw reader.malformed('has partial pieces out of order');
    if (mask === 0 || mask === 0xffff || isWhole({ whole }, piece)) {
      throw reader.malformed('has a partial piece that is not partial');
    }
    last = piece;
    partial.push({ piece, mask });
  }
  if (count > 0) return { whole, partial };
  return Buffer.compare(whole, fullPieceSet.whole) === 0 ? fullPieceSet : { whole, partial: NONE };
}

function isWhole(set: Pick<PieceSet, 'whole'>, piece: number): boolean {
  return (((set.whole[piece >> 3] ?? 0) >> (piece & 7)) & 1) === 1;
}
