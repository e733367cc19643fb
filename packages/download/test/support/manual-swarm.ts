import { chunksPerPieceFor, fullPieceMask, isEmpty, minus, pieceChunks, pieceMask, verifyPiece } from '@quarry/content';
import type { FetchReport, PackId, PackCache, PackWant } from '@quarry/content';
import type { Peer, CacheBackedSwarm } from '../../../image/test/support/cache-backed-swarm.ts';
import { createCacheBackedSwarm } from '../../../image/test/support/cache-backed-swarm.ts';

/** A fake swarm that delivers pieces only when the test tells it to. */
export interface ManualSwarm extends CacheBackedSwarm {
  /** The requests of all active fetches, oldest first. */
  readonly wanted: readonly (readonly PackWant[])[];
  /** Delivers one piece from the peer. */
  deliver(pack: PackId, piece: number): Promise<void>;
  /** Simulates receiving this many bytes of an incomplete piece. */
  arrive(bytes: number): void;
  /** Simulates another host receiving part of the image. */
  spread(): void;
  /** Returns the pieces that the oldest fetch is still missing, in pack and piece order. */
  missing(): { readonly pack: PackId; readonly piece: number }[];
  fail(error: unknown): void;
  /** Simulates being queued while this host's other fetches receive data. */
  queue(): void;
}

interface Running {
  readonly wants: readonly PackWant[];
  readonly bytes: { local: number; peer: number };
  readonly onBytes: ((bytes: number) => void) | undefined;
  readonly onSpread: (() => void) | undefined;
  readonly onQueued: (() => void) | undefined;
  readonly settle: () => void;
  readonly reject: (error: unknown) => void;
}

export function createManualSwarm(cache: PackCache, peer: Peer): ManualSwarm {
  const swarm = createCacheBackedSwarm(cache, [peer]);
  const running = new Set<Running>();
  const isOver = ({ wants }: Running): boolean =>
    wants.every(({ pack, chunks }) => {
      const present = cache.present(pack);
      return present !== undefined && isEmpty(minus(chunks, present));
    });
  return {
    ...swarm,
    get wanted() {
      return [...running].map(({ wants }) => wants);
    },
    fetch(wants, { signal, onProgress, onBytes, onSpread, onQueued } = {}) {
      return new Promise<FetchReport>((resolve, reject) => {
        const end = (settle: () => void): void => {
          running.delete(fetch);
          signal?.removeEventListener('abort', onAbort);
          settle();
        };
        const bytes = { local: 0, peer: 0 };
        const report = (): FetchReport => {
          const bytesBySource = { ...bytes, seeder: 0, origin: 0 };
          const sums = { wantedBytes: 0, fetchedBytes: bytes.peer, wireBytes: bytes.peer };
          return { ...sums, bytesBySource, wireBytesBySource: bytesBySource, durationMs: 0 };
        };
        const fetch: Running = {
          wants,
          bytes,
          onBytes,
          onSpread,
          onQueued,
          settle() {
            onProgress?.(report());
            if (isOver(fetch)) end(() => resolve(report()));
          },
          reject: (error) => end(() => reject(error)),
        };
        const onAbort = (): void => fetch.reject(signal?.reason);
        running.add(fetch);
        signal?.addEventListener('abort', onAbort, { once: true });
        if (signal?.aborted) onAbort();
      });
    },
    async deliver(pack, piece) {
      const descriptor = await cache.findPack(pack);
      if (!descriptor) throw new Error('the pack has not been added to the cache');
      const mask = fullPieceMask(descriptor, piece);
      const { first, count } = pieceChunks(descriptor, piece);
      const bytes = await peer.cache.readChunks(pack, first, count);
      await cache.writePiece(verifyPiece(descriptor, piece, mask, bytes));
      for (const [index, fetch] of [...running].entries()) {
        fetch.bytes[index === 0 ? 'peer' : 'local'] += bytes.length;
        fetch.settle();
      }
    },
    arrive(bytes) {
      for (const { onBytes } of running) onBytes?.(bytes);
    },
    spread() {
      for (const { onSpread } of running) onSpread?.();
    },
    queue() {
      for (const { onQueued } of running) onQueued?.();
    },
    missing() {
      const [first] = running;
      return (first?.wants ?? []).flatMap(({ pack, chunks }) => {
        const present = cache.present(pack);
        const missing = present ? minus(chunks, present) : chunks;
        const chunksPerPiece = chunksPerPieceFor(chunks.chunkCount);
        const pieces = Math.ceil(chunks.chunkCount / chunksPerPiece);
        return Array.from({ length: pieces }, (_, piece) => ({ pack, piece })).filter(
          ({ piece }) => pieceMask(missing, piece, chunksPerPiece) !== 0,
        );
      });
    },
    fail(error) {
      for (const { reject } of running) reject(error);
    },
  };
}
