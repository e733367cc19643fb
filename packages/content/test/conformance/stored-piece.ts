import { readSync } from 'node:fs';
import type { PackId } from '../../src/ids.ts';
import { pieceChunks } from '../../src/pack-descriptor.ts';
import type { Encoding } from '../../src/piece-encoding.ts';
import type { LentChunks, PackStore } from '../../src/ports/pack-store.ts';

export interface StoredPiece {
  readonly encoding: Encoding;
  readonly bytes: Uint8Array;
}

/** A store without files shows its frames this way. */
export interface ShowsFrames {
  frameOf(pack: PackId, piece: number): Uint8Array | undefined;
}

/** Reads a whole piece in the form in which the store keeps it. Rejects like `readChunks`. */
export async function readStored(
  store: PackStore & Partial<ShowsFrames>,
  pack: PackId,
  piece: number,
): Promise<StoredPiece> {
  const descriptor = await store.findPack(pack);
  if (!descriptor) throw new Error(`the store does not know pack ${pack}`);
  const { first, count } = pieceChunks(descriptor, piece);
  const plain = await store.readChunks(pack, first, count);
  const frame = store.frameOf?.(pack, piece) ?? (await store.lendChunks?.(pack, first, count, readFrame));
  return frame ? { encoding: 'zstd', bytes: frame } : { encoding: 'plain', bytes: plain };
}

async function readFrame({ fd, parts: [part] }: LentChunks): Promise<Uint8Array | undefined> {
  if (!part?.frameBytes) return undefined;
  const frame = new Uint8Array(part.frameBytes);
  return frame.subarray(0, readSync(fd, frame, 0, frame.length, part.position));
}
