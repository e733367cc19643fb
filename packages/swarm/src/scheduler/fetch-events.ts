import type { PackDescriptor, PackId, PeerId } from '@quarry/content';
import type { RunPiece } from './flight.ts';
import type { PieceMasks } from './piece-masks.ts';

export type Role = 'node' | 'seeder';

/** One pack of a fetch: the chunks that it needs, those that are present, and those that the origin has. */
export interface FetchWant {
  readonly descriptor: PackDescriptor;
  readonly need: PieceMasks;
  readonly have: PieceMasks;
  readonly cover?: PieceMasks | undefined;
  /** What is already known about the pack, so that the first decisions can use it. */
  readonly known?: KnownOfPack | undefined;
}

export interface KnownOfPack {
  /** Chunks that connected peers have announced. */
  readonly shown: readonly { readonly peer: PeerId; readonly masks: PieceMasks }[];
  readonly elsewhere: PieceMasks;
  readonly wanters: readonly PeerId[];
  /** The wanters in this node's zone. */
  readonly nearWanters?: readonly PeerId[] | undefined;
}

/** A set of chunks of one pack, as in asks and their answers. */
export interface PackMasks {
  readonly pack: PackId;
  readonly masks: PieceMasks;
}

export interface AskEntry {
  readonly pack: PackId;
  /** Chunks that this node needs and that no peer has announced. */
  readonly need: PieceMasks;
  /** Chunks that this node has. Proves to the seeder that its pieces arrived. */
  readonly have: PieceMasks;
}

export interface PackChange {
  readonly pack: PackId;
  readonly pieces: readonly PieceMask[];
}

/** Some chunks of one piece. */
export interface PieceMask {
  readonly piece: number;
  readonly mask: number;
}

/** Why a request failed. `bad`: the data has the wrong hash. `error`: the connection broke, or the peer refused. */
export type FailureReason = 'busy' | 'absent' | 'bad' | 'error';

/** Input of the scheduler. `request` is the number from the action. */
export type FetchEvent =
  /** A fetch begins. The caller chooses a number for it and never reuses it. */
  | { readonly kind: 'fetch'; readonly fetch: number; readonly wants: readonly FetchWant[]; readonly giveUpMs: number }
  /** The caller cancelled the fetch, or it failed for another reason (disk full). */
  | { readonly kind: 'fetchEnded'; readonly fetch: number }
  /** `isNear`: the peer is in this node's zone, and there are several zones. Sent again when that changes. */
  | { readonly kind: 'peerJoined'; readonly peer: PeerId; readonly role: Role; readonly isNear?: boolean | undefined }
  | { readonly kind: 'peerLeft'; readonly peer: PeerId }
  /** All chunks of a pack that a connected peer has. */
  | { readonly kind: 'peerHas'; readonly peer: PeerId; readonly pack: PackId; readonly masks: PieceMasks }
  /** Changes since the last announcement of a peer. Each entry replaces the chunks of one piece. */
  | { readonly kind: 'peerChanged'; readonly peer: PeerId; readonly packs: readonly PackChange[] }
  /** Pieces that unconnected members have announced, combined. */
  | { readonly kind: 'elsewhere'; readonly pack: PackId; readonly masks: PieceMasks }
  /**
   * The other members that want a pack, and those of them in this node's zone. They determine who reads from the
   * origin, and who fetches from other zones.
   */
  | {
      readonly kind: 'wanters';
      readonly pack: PackId;
      readonly members: readonly PeerId[];
      readonly near?: readonly PeerId[] | undefined;
    }
  /**
   * All other known members. They are ranked for reads from the origin until their wants are known. `newsMs`: time for
   * an announcement to reach all members. `isSettled`: this node has run long enough to know all members.
   */
  | {
      readonly kind: 'members';
      readonly members: readonly PeerId[];
      readonly newsMs: number;
      readonly isSettled: boolean;
    }
  /** Number of known seeders, connected or not. */
  | { readonly kind: 'seeders'; readonly count: number }
  | { readonly kind: 'rates'; readonly downloadBytesPerSecond: number }
  /** This node's share of the origin budget. Unlimited until the first event. */
  | ({ readonly kind: 'originAllowance' } & OriginAllowance)
  /** Data has arrived for a request, an ask or a read from the origin. */
  | {
      readonly kind: 'progress';
      readonly request: number;
      /** No data yet: the read waits for its turn in the origin budget. */
      readonly isWaiting?: boolean | undefined;
    }
  /**
   * A piece arrived and its hash is right. It is being written now. `given` names the piece if it answers an ask. In a
   * run each piece has its own request number.
   */
  | {
      readonly kind: 'verified';
      readonly request: number;
      readonly given?: GivenPiece | undefined;
      /** Number of further pieces in the answer of a seeder: see LedgerAction. `wireBytes` does not count them. */
      readonly more?: number | undefined;
      /**
       * Number of bytes received. Less than the size of the piece if it was compressed. Default: the size of the piece.
       */
      readonly wireBytes?: number | undefined;
    }
  /** Writing a verified piece has ended. If it succeeded, `present` was sent before. */
  | { readonly kind: 'landed'; readonly request: number }
  /** Chunks are now present on this node, from any source. */
  | { readonly kind: 'present'; readonly pack: PackId; readonly piece: number; readonly mask: number }
  | {
      readonly kind: 'failed';
      readonly request: number;
      readonly reason: FailureReason;
      /** With `busy`: number of requests that wait at the peer. */
      readonly queueLength?: number | undefined;
    }
  /** The seeder keeps this node's place in its queue, behind `ahead` asks. */
  | { readonly kind: 'wait'; readonly request: number; readonly ahead: number }
  /** The seeder has given all needed chunks to other nodes, except those that it does not have (`lacking`). */
  | { readonly kind: 'dry'; readonly request: number; readonly lacking: readonly PackMasks[] }
  /** The process was blocked for this time. Requests that seem to stall may just not have been read. */
  | { readonly kind: 'heldUp'; readonly ms: number }
  | { readonly kind: 'tick' };

export interface GivenPiece {
  readonly pack: PackId;
  readonly piece: number;
  readonly mask: number;
}

/** Output of the scheduler. */
export type FetchAction =
  /** Request chunks of a piece from a peer. The scheduler sends `cancel` when it does not need them any more. */
  | {
      readonly kind: 'request';
      readonly request: number;
      readonly peer: PeerId;
      readonly pack: PackId;
      readonly piece: number;
      readonly mask: number;
      readonly isHedge: boolean;
      /** Tests whether a parked peer delivers again. Other sources may be asked for the same chunks meanwhile. */
      readonly isProbe: boolean;
    }
  | { readonly kind: 'cancel'; readonly request: number }
  /**
   * Send the standing ask to a seeder. `arriving`: number of answers from this seeder that are on their way or being
   * written, so that `have` does not contain them yet.
   */
  | {
      readonly kind: 'ask';
      readonly request: number;
      readonly seeder: PeerId;
      readonly entries: readonly AskEntry[];
      readonly arriving: number;
      /** Whether the answer may have several pieces. */
      readonly isFast: boolean;
      /** Peers that do not deliver. Pieces that the seeder gave to them do not reach this node. */
      readonly distrusts: readonly PeerId[];
    }
  /**
   * Read consecutive pieces from the origin, in this order. `progress` and `failed` carry the number of the run.
   * `verified`, `present` and `landed` carry the number of the piece. The run ends when all pieces are verified. If it
   * fails, the rest can be requested elsewhere. `cancel` names the run.
   */
  | {
      readonly kind: 'readLastResort';
      readonly request: number;
      readonly pack: PackId;
      readonly pieces: readonly RunPiece[];
      /** Other members rank before this node for the run, but announced nothing for too long. */
      readonly isOutOfTurn: boolean;
    }
  /** The number of reads from the origin that this node wants and holds. Sent when it changes. */
  | { readonly kind: 'originDemand'; readonly wantsReads: number; readonly heldReads: number }
  /** Connect to a member that has this piece, because no connected peer does. */
  | { readonly kind: 'seek'; readonly pack: PackId; readonly piece: number }
  | { readonly kind: 'ban'; readonly peer: PeerId; readonly reason: string }
  | { readonly kind: 'done'; readonly fetch: number }
  /** The fetch failed: no progress for `giveUpMs`. `missing` names at most 16 pieces. */
  | {
      readonly kind: 'noSource';
      readonly fetch: number;
      readonly missingChunks: number;
      readonly missing: readonly GivenPiece[];
    };

/** The allowance for starting reads. The rate is enforced where bytes are read. */
export interface OriginAllowance {
  /** 0: nothing now. */
  readonly bytesPerSecond: number;
  /** A read may start while fewer than this number are running. */
  readonly reads: number;
  /** Further running reads are cancelled. */
  readonly keepReads: number;
}

export const unlimitedAllowance: OriginAllowance = Object.freeze({
  bytesPerSecond: Infinity,
  reads: Infinity,
  keepReads: Infinity,
});
