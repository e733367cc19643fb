import type { PeerId, SourceKind } from '@quarry/content';

/** The steps of a request so far. All times are in milliseconds of the node's clock (`Clock.now`). */
export interface RequestTimes {
  /** For pieces from the origin: when the read of this piece began. */
  readonly askedAtMs: number;
  /** Undefined if the network reports only complete answers. */
  firstByteAtMs: number | undefined;
  /** When the answer was complete. */
  wholeAtMs: number | undefined;
  /** Time before the read from the origin, for memory and for the origin budget. */
  waitedMs: number;
  /** Time that this node delayed the answer because it had no memory for it. */
  roomMs: number;
  /** Time that this node delayed the answer because of its limit on received data. */
  limitMs: number;
}

/** A piece has arrived and was written. */
export interface ReceivedPiece extends Readonly<RequestTimes> {
  readonly kind: 'received';
  readonly piece: number;
  readonly source: SourceKind;
  /** Undefined for the origin. */
  readonly from: PeerId | undefined;
  readonly wireBytes: number;
  /** Whether this was a second request for the piece, because the first one was slow. */
  readonly isHedge: boolean;
  readonly verifiedAtMs: number;
  readonly presentAtMs: number;
}

/**
 * Why a request failed. Seeders answer `wait` and `dry`. After `damaged` the node asks again. `cancelled`: this node no
 * longer needed it.
 */
export type RefusalReason =
  | 'busy'
  | 'absent'
  | 'wait'
  | 'dry'
  | 'damaged'
  | 'bad'
  | 'error'
  | 'cancelled'
  | 'writeFailed';

export interface RefusedRequest {
  readonly kind: 'refused';
  readonly reason: RefusalReason;
  readonly source: SourceKind;
  readonly from: PeerId | undefined;
  readonly askedAtMs: number;
  readonly atMs: number;
}

/** A piece was sent to a peer, or something else than a request has written it, for example an upload. */
export interface MovedPiece {
  readonly kind: 'sent' | 'written';
}

/** The state of all downloads, at most ten times per second. */
export interface LoadSample {
  readonly kind: 'load';
  readonly atMs: number;
  /** Number of needed pieces that no known peer has. */
  readonly unmetPieces: number;
}

/** What happens to pieces on this node, for records and metrics. */
export type TransferEvent = ReceivedPiece | RefusedRequest | MovedPiece | LoadSample;

/** Called during transfers, so it must be fast and must not throw. */
export type TransferObserver = (event: TransferEvent) => void;

export function beginTimes(nowMs: number): RequestTimes {
  return { askedAtMs: nowMs, firstByteAtMs: undefined, wholeAtMs: undefined, waitedMs: 0, roomMs: 0, limitMs: 0 };
}
