// Real trackers, schedulers, fetchers and in-memory caches. Only the data transfer is simulated.
import { chunksOf, fullChunkSet, isEmpty, minus, pieceMask } from '@quarry/content';
import type { OriginSource, PackCache, PeerId, SegmentResult, Transfer } from '@quarry/content';
import { createMemoryPackCache } from '@quarry/content/memory';
import { samplePack } from '@quarry/content/sample-pack';
import { silentLogger } from '@quarry/runtime';
import { createFetcher, serveSegments } from '../../src/index.ts';
import type { Fetcher } from '../../src/index.ts';
import { createLocalCluster } from './local-cluster.ts';
import type { HostOptions, LocalHost } from './local-cluster.ts';

/** A pack of 16 segments. */
export const pack = samplePack({ seed: 1, chunkCount: 128, chunkBytes: () => 64 });
export const wholePack = [{ pack: pack.descriptor.id, chunks: fullChunkSet(128) }];
const PIECE_MS = 100;
const ABSENT_MS = 2000;

export interface FetchHost extends LocalHost {
  readonly cache: PackCache;
  readonly fetcher: Fetcher;
  /** How this host responds to requests. A number is the time per piece in milliseconds. */
  sends: number | 'corrupt';
  /** How long an aborted stream on this host takes to stop. */
  stopMs: number;
  sentPieces: number;
  abortedStreams: number;
  readonly banned: PeerId[];
}

export function createFetchCluster() {
  const cluster = createLocalCluster();
  const { clock } = cluster;
  const hosts = new Map<PeerId, FetchHost>();
  const origin = { pieces: 0, error: undefined as Error | undefined };

  const transferOf = (self: () => FetchHost): Pick<Transfer, 'receive'> => ({
    receive({ source, descriptor, chunks }, { signal }) {
      let plainBytes = 0;
      const has = (host: FetchHost | undefined, piece: number, mask: number): boolean =>
        (pieceMask(host?.cache.present(descriptor.id) ?? fullChunkSet(1), piece, 4) & mask) === mask;
      const run = async (): Promise<SegmentResult['outcome']> => {
        for (const piece of new Set([...chunksOf(chunks)].map((chunk) => chunk >> 2))) {
          const mask = pieceMask(chunks, piece, 4);
          for (let waitedMs = 0; !has(hosts.get(source.peer), piece, mask); waitedMs += 10) {
            if (!hosts.has(source.peer)) return 'failed';
            if (waitedMs > ABSENT_MS) return 'absent';
            await clock.sleep(10, { signal });
          }
          const sender = hosts.get(source.peer) as FetchHost;
          if (sender.sends === 'corrupt') return 'corrupt';
          await clock.sleep(sender.sends, { signal });
          plainBytes += pack.piece(piece, mask).plainBytes;
          await self().cache.writePiece(pack.piece(piece, mask));
          sender.sentPieces += 1;
        }
        return 'complete';
      };
      const times = { firstByteMs: 0, limitMs: 0, verifyMs: 0, writeMs: 0 };
      const done = run()
        .catch(async (error: unknown) => {
          if (!signal.aborted) throw error;
          self().abortedStreams += 1;
          if (self().stopMs > 0) await clock.sleep(self().stopMs);
          return 'aborted' as const;
        })
        .then((outcome) => ({ outcome, plainBytes, wireBytes: plainBytes, ...times }));
      return { receivedBytes: () => plainBytes, done };
    },
  });
  const originFor = ({ cache }: Pick<FetchHost, 'cache'>): OriginSource => ({
    async fill(_, chunks, { signal, onBytes }) {
      for (const index of new Set([...chunksOf(chunks)].map((chunk) => chunk >> 2))) {
        await clock.sleep(PIECE_MS, { signal });
        if (origin.error) throw origin.error;
        const piece = pack.piece(index, pieceMask(chunks, index, 4));
        origin.pieces += 1;
        onBytes?.(piece.plainBytes);
        await cache.writePiece(piece);
      }
    },
  });

  async function start(name: string, options: HostOptions & { readonly isFull?: boolean } = {}): Promise<FetchHost> {
    const local = cluster.add(name, options);
    const cache = createMemoryPackCache();
    await cache.addPack(pack.descriptor);
    if (options.isFull) for (const piece of pack.pieces()) await cache.writePiece(piece);
    serveSegments(local.tracker, local);
    const banned: PeerId[] = [];
    const deps = { cache, clock, logger: silentLogger, ban: (peer: PeerId) => void banned.push(peer) };
    const fetcher = createFetcher({ ...local, ...deps, transfer: transferOf(() => host) }, { giveUpMs: 60_000 });
    const kill = (): void => {
      hosts.delete(local.peer);
      local.kill();
      void fetcher.close();
    };
    const host: FetchHost = {
      ...local,
      kill,
      cache,
      fetcher,
      banned,
      sends: PIECE_MS,
      stopMs: 0,
      sentPieces: 0,
      abortedStreams: 0,
    };
    hosts.set(host.peer, host);
    host.start();
    return host;
  }
  const isComplete = ({ cache }: FetchHost, chunks = fullChunkSet(128)): boolean =>
    isEmpty(minus(chunks, cache.present(pack.descriptor.id) ?? chunks));
  return { ...cluster, start, origin, originFor, isComplete };
}
