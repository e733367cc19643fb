import type { PackId, PeerId } from '@quarry/content';

/**
 * Rendezvous hashing (Thaler and Ravishankar, 1998). The member with the highest score for a piece ranks first. Nodes
 * that know the same members agree without messages, and if a member leaves, only its own pieces move. All nodes must
 * compute the same numbers: see PROTOCOL.md.
 */
export function memberKey(member: PeerId, pack: PackId): number {
  return textKey(`${member}/${pack}`);
}

/** A uniform 32-bit number. */
export function pieceScore(key: number, piece: number): number {
  // The finalizer of MurmurHash3 (Appleby, 2011): each bit of the input changes half of the output.
  let h = (key ^ Math.imul(piece + 1, 0x9e3779b1)) >>> 0;
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

/** The FNV-1a hash (Fowler, Noll and Vo) of an ASCII text. */
export function textKey(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i += 1) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash >>> 0;
}

/** The common order in which all nodes read the pieces of a pack. It is random, but the same on all nodes. */
export function commonOrder(pack: PackId, pieceCount: number): Uint16Array {
  const key = textKey(pack);
  const order = Uint16Array.from({ length: pieceCount }, (_, piece) => piece);
  return order.sort((a, b) => pieceScore(key, a) - pieceScore(key, b) || a - b);
}
