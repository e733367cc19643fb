import type { PackDescriptor, PackId } from '@quarry/content';
import { setRecent } from '../peer-limits.ts';
import {
  decodeAskAnswer,
  decodeGetPiece,
  decodePieceAnswer,
  verified,
  verifiedGift,
} from '../protocol/piece-messages.ts';
import { protocols } from '../protocol/protocols.ts';

interface Exchange {
  readonly protocol: string;
  readonly request: Uint8Array;
  readonly answer: Uint8Array;
}

/**
 * Resolves to true if the answer contains pieces, and all their chunks match their digests. Never rejects: the main
 * thread examines all other answers itself, and decides what they say about the peer.
 */
export type PieceCheck = (
  exchange: Exchange,
  findDescriptor: (pack: PackId) => Promise<PackDescriptor | undefined>,
) => Promise<boolean>;

/** Pieces arrive nearly in the order of their image, so few descriptors are in use. Each has up to 144 KiB. */
const CACHED_DESCRIPTORS = 64;

export function createPieceCheck(): PieceCheck {
  /** An entry cannot be out of date, because the id of a pack is a hash of its descriptor. */
  const descriptors = new Map<PackId, PackDescriptor>();
  return async (exchange, findDescriptor) => {
    try {
      const piece = pieceIn(exchange);
      const descriptor = piece && (descriptors.get(piece.pack) ?? (await findDescriptor(piece.pack)));
      if (!descriptor) return false;
      setRecent(descriptors, piece.pack, descriptor, CACHED_DESCRIPTORS);
      if (piece.kind === 'given') verifiedGift(descriptor, piece);
      else verified(descriptor, piece);
      return true;
    } catch {
      return false;
    }
  };
}

function pieceIn({ protocol, request, answer }: Exchange) {
  if (protocol === protocols.ask) {
    const given = decodeAskAnswer(answer);
    return given.kind === 'given' ? given : undefined;
  }
  const sent = decodePieceAnswer(answer);
  return sent.kind === 'piece' ? { ...decodeGetPiece(request), ...sent } : undefined;
}
