import type {
  Encoding,
  PeerId,
  SourceKind,
  PackStore,
  VerifiedPiece,
  FetchProgress,
  FetchReport,
  PackDescriptor,
  PackId,
} from '@quarry/content';
import { maskedBytes } from '@quarry/content';
import type { PieceMasks } from '../scheduler/piece-masks.ts';

export interface PeerTraffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** A piece as it is sent: maybe compressed, with its plain size. */
export interface CountedPiece {
  readonly encoding: Encoding;
  readonly wireBytes: number;
  readonly plainBytes: number;
}

/** Counts bytes of pieces for status and metrics. Sizes are those on the wire, unless they are marked as plain. */
export interface TrafficCounts {
  /** Counts a part of an answer that was sent. */
  sent(peer: PeerId, encoding: Encoding, bytes: number): void;
  /** Counts a piece that was sent completely. */
  sentPiece(plainBytes: number): void;
  received(peer: PeerId | undefined, source: SourceKind, piece: CountedPiece): void;
  wasted(bytes: number): void;
  bad(): void;
  /** When bytes last passed between this node and a connected peer. */
  lastUsedMs(peer: PeerId): number | undefined;
  /** Deletes the counters of a peer. The totals do not change. */
  forget(peer: PeerId): void;
  /** Total bytes on the wire. Cheaper than `view`. */
  totals(): { readonly sentBytes: number; readonly receivedBytes: number };
  view(): TrafficView;
}

export interface TrafficView {
  /** Bytes on the wire, including the heads of answers. */
  readonly sentBytes: number;
  readonly sentByEncoding: Readonly<Record<Encoding, number>>;
  /** The plain size of the whole pieces that were sent. */
  readonly sentPlainBytes: number;
  readonly receivedByEncoding: Readonly<Record<Encoding, number>>;
  /** Traffic with members of other zones. If one side has no zone, nothing is counted. */
  readonly crossZoneSentBytes: number;
  readonly crossZoneReceivedBytes: number;
  /** Plain bytes from each kind of source. */
  readonly receivedBySource: Readonly<Record<SourceKind, number>>;
  /** Bytes of chunks that were already present, and of requests that were cancelled because another was faster. */
  readonly duplicateBytes: number;
  readonly badPieces: number;
  readonly peers: ReadonlyMap<PeerId, PeerTraffic>;
}

export function createTrafficCounts(deps: {
  readonly isOtherZone: (peer: PeerId) => boolean;
  readonly now: () => number;
}): TrafficCounts {
  const peers = new Map<PeerId, { sentBytes: number; receivedBytes: number }>();
  const usedAtMs = new Map<PeerId, number>();
  const receivedBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
  const sentByEncoding: Record<Encoding, number> = { plain: 0, zstd: 0 };
  const receivedByEncoding: Record<Encoding, number> = { plain: 0, zstd: 0 };
  let [sentPlainBytes, duplicateBytes, badPieces] = [0, 0, 0];
  let [crossZoneSentBytes, crossZoneReceivedBytes] = [0, 0];
  const of = (peer: PeerId): { sentBytes: number; receivedBytes: number } => {
    const counts = peers.get(peer) ?? { sentBytes: 0, receivedBytes: 0 };
    peers.set(peer, counts);
    usedAtMs.set(peer, deps.now());
    return counts;
  };
  return {
    sent(peer, encoding, bytes) {
      sentByEncoding[encoding] += bytes;
      if (deps.isOtherZone(peer)) crossZoneSentBytes += bytes;
      of(peer).sentBytes += bytes;
    },
    sentPiece(plainBytes) {
      sentPlainBytes += plainBytes;
    },
    received(peer, source, { encoding, wireBytes, plainBytes }) {
      receivedBySource[source] += plainBytes;
      if (peer === undefined) return;
      receivedByEncoding[encoding] += wireBytes;
      if (deps.isOtherZone(peer)) crossZoneReceivedBytes += wireBytes;
      of(peer).receivedBytes += wireBytes;
    },
    wasted(bytes) {
      duplicateBytes += bytes;
    },
    bad() {
      badPieces += 1;
    },
    lastUsedMs: (peer) => usedAtMs.get(peer),
    forget(peer) {
      peers.delete(peer);
      usedAtMs.delete(peer);
    },
    totals: () => ({
      sentBytes: sentByEncoding.plain + sentByEncoding.zstd,
      receivedBytes: receivedByEncoding.plain + receivedByEncoding.zstd,
    }),
    view: () => ({
      sentBytes: sentByEncoding.plain + sentByEncoding.zstd,
      sentByEncoding: { ...sentByEncoding },
      sentPlainBytes,
      receivedByEncoding: { ...receivedByEncoding },
      crossZoneSentBytes,
      crossZoneReceivedBytes,
      receivedBySource: { ...receivedBySource },
      duplicateBytes,
      badPieces,
      peers: new Map([...peers].map(([peer, counts]) => [peer, { ...counts }])),
    }),
  };
}

/** Bytes of the piece that the store has already. */
export function duplicateBytesOf(store: PackStore, { descriptor, piece, mask }: VerifiedPiece): number {
  const present = store.present(descriptor.id);
  if (!present) return 0;
  const { chunksPerPiece } = descriptor;
  let duplicate = 0;
  for (let i = 0; i < chunksPerPiece; i += 1) {
    const chunk = piece * chunksPerPiece + i;
    if ((mask >> i) & 1 && ((present.bits[chunk >> 3] ?? 0) >> (chunk & 7)) & 1) duplicate |= 1 << i;
  }
  return duplicate === 0 ? 0 : maskedBytes(descriptor, piece, duplicate);
}

export interface AccountedPack {
  readonly descriptor: PackDescriptor;
  readonly wanted: PieceMasks;
  /** The part that was here when the fetch began. */
  readonly present: PieceMasks;
}

/** Counts the wanted bytes of one fetch by source. Each chunk counts once, for the source that delivered it first. */
export interface FetchAccount {
  arrived(pack: PackId, piece: number, mask: number, from: ArrivedFrom): void;
  duplicate(bytes: number): void;
  bad(): void;
  progress(): FetchProgress;
  report(): FetchReport;
}

export interface ArrivedFrom {
  readonly source: SourceKind;
  /** Bytes on the wire per plain byte: 0 for local chunks, 1 for uncompressed ones. */
  readonly wireRatio: number;
}

export function createFetchAccount(
  packs: readonly AccountedPack[],
  options: {
    readonly now: () => number;
    readonly onProgress?: ((progress: FetchProgress) => void) | undefined;
  },
): FetchAccount {
  const startedMs = options.now();
  const missing = new Map<PackId, { readonly descriptor: PackDescriptor; readonly masks: PieceMasks }>();
  const bytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
  const wireBytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: 0 };
  let [wantedBytes, fetchedBytes, wireBytes, duplicateBytes, badChunks] = [0, 0, 0, 0, 0];
  const credit = (source: SourceKind, bytes: number): void => {
    bytesBySource[source] += bytes;
    fetchedBytes += bytes;
  };
  for (const { descriptor, wanted, present } of packs) {
    for (const [piece, mask] of wanted.entries()) {
      if (mask === 0) continue;
      wantedBytes += maskedBytes(descriptor, piece, mask);
      credit('local', maskedBytes(descriptor, piece, mask & (present[piece] ?? 0)));
    }
    missing.set(descriptor.id, { descriptor, masks: wanted.map((mask, piece) => mask & ~(present[piece] ?? 0)) });
  }
  const progress = (): FetchProgress => ({
    wantedBytes,
    fetchedBytes,
    bytesBySource: { ...bytesBySource },
    wireBytes,
    wireBytesBySource: { ...wireBytesBySource },
  });
  return {
    arrived(pack, piece, mask, { source, wireRatio }) {
      const left = missing.get(pack);
      const got = (left?.masks[piece] ?? 0) & mask;
      if (!left || got === 0) return;
      left.masks[piece] = (left.masks[piece] ?? 0) & ~got;
      const plainBytes = maskedBytes(left.descriptor, piece, got);
      credit(source, plainBytes);
      const crossedBytes = Math.round(plainBytes * wireRatio);
      wireBytesBySource[source] += crossedBytes;
      wireBytes += crossedBytes;
      options.onProgress?.(progress());
    },
    duplicate(bytes) {
      duplicateBytes += bytes;
    },
    bad() {
      badChunks += 1;
    },
    progress,
    report: () => ({ ...progress(), duplicateBytes, badChunks, durationMs: options.now() - startedMs }),
  };
}
