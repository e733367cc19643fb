import { receivedPiece } from '@quarry/content';
import type { PackCache, PackDescriptor } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

/** Consecutive chunks of one piece. */
interface PendingPiece {
  readonly descriptor: PackDescriptor;
  readonly piece: number;
  readonly chunks: Uint8Array[];
  mask: number;
  lastChunk: number;
}

/**
 * Writes chunks of an upload into the packs of its private base image. No seeder is guaranteed to keep a private image,
 * so the uploading host must hold every chunk that the snapshot borrows, even if it had evicted the base image.
 */
export class BaseChunkWriter {
  readonly #cache: Pick<PackCache, 'writePiece'>;
  #pending: PendingPiece[] = [];

  constructor(cache: Pick<PackCache, 'writePiece'>) {
    this.#cache = cache;
  }

  /** Queues a chunk whose digest the caller has matched with the descriptor. `bytes` must not change until `flush`. */
  add(descriptor: PackDescriptor, chunk: number, bytes: Uint8Array): void {
    const piece = Math.floor(chunk / descriptor.chunksPerPiece);
    let last = this.#pending.at(-1);
    if (last?.descriptor.id !== descriptor.id || last.piece !== piece || last.lastChunk >= chunk) {
      last = { descriptor, piece, chunks: [], mask: 0, lastChunk: chunk };
      this.#pending.push(last);
    }
    last.chunks.push(bytes);
    last.mask |= 1 << (chunk % descriptor.chunksPerPiece);
    last.lastChunk = chunk;
  }

  /** Writes the queued chunks. No write is in progress when it settles. Rejects as `PackCache.writePiece`. */
  async flush(options: AbortOptions): Promise<void> {
    const writes = this.#pending.map(({ descriptor, piece, mask, chunks }) =>
      this.#cache.writePiece(receivedPiece(descriptor, piece, mask, Buffer.concat(chunks)), options),
    );
    this.#pending = [];
    await Promise.allSettled(writes);
    await Promise.all(writes);
  }
}
