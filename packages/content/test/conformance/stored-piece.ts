import { readSync } from 'node:fs';
import type { PackId } from '../../src/ids.ts';
import { pieceChunks } from '../../src/pack-descriptor.ts';
import type { Encoding } from '../../src/piece-encoding.ts';
import type { PieceRun } from '../../src/ports/chunk-file.ts';
import type { PackStore } from '../../src/ports/pack-store.ts';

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
  const frame = store.frameOf?.(pack, piece) ?? (await readFrame(store, pack, { first, count }));
  return frame ? { encoding: 'zstd', bytes: frame } : { encoding: 'plain', bytes: plain };
}

async function readFrame(store: PackStore, pack: PackId, piece: PieceRun): Promise<Uint8Array | undefined> {
  let frame: Uint8Array | undefined;
  await store.chunkFiles?.lend(pack, piece, async ({ fds, positions, frameBytes: [bytes = 0] }) => {
    if (bytes <= 0) return;
    const buffer = new Uint8Array(bytes);
    frame = buffer.subarray(0, readSync(fds[0] ?? -1, buffer, 0, bytes, positions[0] ?? 0));
  });
  return frame;
}
