import { digestEquals, isEmpty, minus, pieceChunks, pieceMask, plainBytesOf, verifyPiece } from '@quarry/content';
import type {
  ChunkSet,
  FetchReport,
  ImageCatalog,
  PackDescriptor,
  PackCache,
  SourceKind,
  Swarm,
} from '@quarry/content';
import { CodedError } from '@quarry/runtime';

/** Another host, accessed directly through its cache and catalog instead of over the network. */
export interface Peer {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  /** If true, the peer flips a bit in every piece that it sends. */
  readonly isMalicious?: boolean;
}

export interface CacheBackedSwarm extends Swarm {
  readonly banned: ReadonlySet<Peer>;
}

/**
 * Creates a Swarm that reads directly from other nodes' caches. It verifies all data and bans any peer that sends a
 * corrupt chunk. It has no seeder, so signature requests always fail.
 */
export function createCacheBackedSwarm(cache: PackCache, peers: readonly Peer[]): CacheBackedSwarm {
  const banned = new Set<Peer>();
  const honest = (): Peer[] => peers.filter((peer) => !banned.has(peer));
  const firstOf = async <T>(request: (peer: Peer) => Promise<T | undefined>): Promise<T | undefined> => {
    for (const peer of honest()) {
      const answer = await request(peer);
      if (answer !== undefined) return answer;
    }
    return undefined;
  };
  return {
    banned,
    async findRecords(ref, { signal } = {}) {
      signal?.throwIfAborted();
      const records = await Promise.all(honest().map(({ catalog }) => catalog.findRecords(ref)));
      return records.flat().sort((a, b) => b.publishedAtMs - a.publishedAtMs);
    },
    findManifest: (id, { signal } = {}) => firstOf(({ catalog }) => catalog.findManifest(id, { signal })),
    findDescriptor: (id, { secret, signal } = {}) =>
      firstOf(async (peer) => {
        const access = peer.cache.access(id);
        const isGiven =
          access?.kind === 'open' || (access?.kind === 'secret' && secret && digestEquals(access.secret, secret));
        return isGiven ? await peer.cache.findPack(id, { signal }) : undefined;
      }),
    async awaitSignature({ ref }, { signal }) {
      signal?.throwIfAborted();
      throw new CodedError('SWARM_NOT_SIGNED', `no seeder has signed image ${ref}`, { canRetry: true });
    },
    reportNoSource() {},
    async fetch(wants, { signal, origin, onProgress, onUncached } = {}) {
      const bytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
      let wantedBytes = 0;
      let fetchedBytes = 0;
      const report = (): FetchReport => ({
        wantedBytes,
        fetchedBytes,
        wireBytes: fetchedBytes,
        wireBytesBySource: { ...bytesBySource },
        bytesBySource: { ...bytesBySource },
        durationMs: 0,
      });
      const take = async (kind: SourceKind, piece: ReturnType<typeof verifyPiece>): Promise<void> => {
        if (onUncached) void onUncached(piece);
        else await cache.writePiece(piece, { signal });
        bytesBySource[kind] += piece.bytes.length;
        fetchedBytes += piece.bytes.length;
        onProgress?.(report());
      };
      for (const { pack, chunks, descriptor: given } of wants) {
        const descriptor = given ?? (await cache.findPack(pack, { signal }));
        if (!descriptor) throw new TypeError(`pack ${pack} was not added before the fetch`);
        for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
          let left = onUncached
            ? pieceMask(chunks, piece, descriptor.chunksPerPiece)
            : missingMask(cache, descriptor, piece, chunks);
          for (const peer of honest()) {
            const mask = left & presentMask(peer.cache, descriptor, piece);
            if (mask === 0) continue;
            signal?.throwIfAborted();
            const bytes = await readMasked(peer.cache, descriptor, piece, mask);
            if (peer.isMalicious) bytes[bytes.length >> 1] = (bytes[bytes.length >> 1] ?? 0) ^ 1;
            try {
              await take('peer', verifyPiece(descriptor, piece, mask, bytes));
              left &= ~mask;
            } catch (error) {
              if (!(error instanceof CodedError && error.code === 'CONTENT_DIGEST_MISMATCH')) throw error;
              banned.add(peer);
            }
          }
          if (left !== 0 && (onUncached || !origin))
            throw new CodedError('SWARM_NO_SOURCE', `no peer has piece ${piece} of pack ${pack}`, {
              details: { pack, piece },
            });
        }
        const missing = origin && minus(chunks, cache.present(pack) ?? chunks);
        if (!origin || !missing || isEmpty(missing)) continue;
        await origin.fill(pack, missing, { signal: signal ?? new AbortController().signal });
        bytesBySource.origin += plainBytesOf(descriptor, missing);
        fetchedBytes += plainBytesOf(descriptor, missing);
        onProgress?.(report());
      }
      wantedBytes = fetchedBytes;
      return report();
    },
  };
}

function missingMask(cache: PackCache, descriptor: PackDescriptor, piece: number, chunks: ChunkSet): number {
  const present = cache.present(descriptor.id);
  return pieceMask(present ? minus(chunks, present) : chunks, piece, descriptor.chunksPerPiece);
}

function presentMask(cache: PackCache, descriptor: PackDescriptor, piece: number): number {
  const present = cache.present(descriptor.id);
  return present ? pieceMask(present, piece, descriptor.chunksPerPiece) : 0;
}

async function readMasked(cache: PackCache, descriptor: PackDescriptor, piece: number, mask: number) {
  const { first, count } = pieceChunks(descriptor, piece);
  const chunks = Array.from({ length: count }, (_, i) => first + i).filter((_, i) => (mask >> i) & 1);
  return Buffer.concat(await Promise.all(chunks.map((chunk) => cache.readChunks(descriptor.id, chunk, 1))));
}
