import type { PeerId } from '@quarry/content';
import { setRecent } from '@quarry/runtime';
import { countOf, createCounters, PLAIN_BYTES, WIRE_PLAIN, WIRE_ZSTD } from './counters.ts';
import type { Counters } from './counters.ts';
import type { Traffic, TransferStats } from './transfer-service.ts';
import { MAX_PEERS } from './thread-protocol.ts';

/** Aggregates the counters of all streams. */
export interface TrafficTable {
  /** Returns the counters for a new stream. Call `end` once the thread has stopped writing to them. */
  begin(stream: Stream): { readonly counters: Counters; end(): void };
  /** The uncompressed bytes sent and received by all streams. */
  plainBytes(): number;
  stats(): Omit<TransferStats, 'badPieces' | 'receivedStreams' | 'connections' | 'fallbacks' | 'refusedConnections'>;
}

interface Stream {
  readonly peer: PeerId;
  readonly direction: keyof Traffic;
  readonly isLibp2p: boolean;
}

const NONE: Traffic = { sentBytes: 0, receivedBytes: 0 };

export function createTrafficTable(isOtherZone: (peer: PeerId) => boolean): TrafficTable {
  /** For each running stream, the counter values that are already included in the totals. */
  const running = new Map<Counters, { readonly stream: Stream; counted: Counters }>();
  const peers = new Map<PeerId, Traffic>();
  const totals = { plain: NONE, zstd: NONE, decoded: NONE, crossZone: NONE, bulk: NONE, libp2p: NONE };

  const update = (counters: Counters): void => {
    const entry = running.get(counters);
    if (!entry) return;
    const { stream, counted } = entry;
    const current = (entry.counted = counters.slice());
    const added = (index: number): number => countOf(current, index) - countOf(counted, index);
    const plus = (traffic: Traffic, bytes: number): Traffic => ({
      ...traffic,
      [stream.direction]: traffic[stream.direction] + bytes,
    });
    totals.plain = plus(totals.plain, added(WIRE_PLAIN));
    totals.zstd = plus(totals.zstd, added(WIRE_ZSTD));
    totals.decoded = plus(totals.decoded, added(PLAIN_BYTES));
    const wireBytes = added(WIRE_PLAIN) + added(WIRE_ZSTD);
    if (wireBytes === 0) return;
    const carrier = stream.isLibp2p ? 'libp2p' : 'bulk';
    totals[carrier] = plus(totals[carrier], wireBytes);
    if (isOtherZone(stream.peer)) totals.crossZone = plus(totals.crossZone, wireBytes);
    setRecent(peers, stream.peer, plus(peers.get(stream.peer) ?? NONE, wireBytes), MAX_PEERS);
  };

  return {
    begin(stream) {
      const counters = createCounters();
      running.set(counters, { stream, counted: counters.slice() });
      const end = (): void => {
        update(counters);
        running.delete(counters);
      };
      return { counters, end };
    },
    plainBytes() {
      let bytes = totals.decoded.sentBytes + totals.decoded.receivedBytes;
      for (const [counters, { counted }] of running)
        bytes += countOf(counters, PLAIN_BYTES) - countOf(counted, PLAIN_BYTES);
      return bytes;
    },
    stats() {
      for (const counters of running.keys()) update(counters);
      const { plain, zstd, decoded, crossZone, bulk, libp2p } = totals;
      return {
        sentBytes: plain.sentBytes + zstd.sentBytes,
        receivedBytes: plain.receivedBytes + zstd.receivedBytes,
        sentByEncoding: { plain: plain.sentBytes, zstd: zstd.sentBytes },
        receivedByEncoding: { plain: plain.receivedBytes, zstd: zstd.receivedBytes },
        sentPlainBytes: decoded.sentBytes,
        receivedPlainBytes: decoded.receivedBytes,
        crossZoneSentBytes: crossZone.sentBytes,
        crossZoneReceivedBytes: crossZone.receivedBytes,
        peers: new Map(peers),
        bulk,
        libp2p,
        servedStreams: [...running.values()].filter(({ stream }) => stream.direction === 'sentBytes').length,
      };
    },
  };
}
