import type { PackId, PeerId } from '@quarry/content';
import type { AskEntry, PackMasks } from './fetch-events.ts';
import type { PieceMasks } from './piece-masks.ts';

/**
 * Why a seeder sent chunks more than once. Each case is counted, because data that crosses the link of the image store
 * again must be explained.
 */
export type RegiveReason =
  /** The answer did not arrive. */
  | 'sendFailed'
  /** The node that had it left. */
  | 'holderGone'
  /** The node that received it never announced it. */
  | 'unshown'
  /** Its holder has announced it, but others still ask for it. The holder lies, or cannot be reached. */
  | 'unserved'
  /** The peer that had it sent wrong data to the asker. */
  | 'distrusted';

/** The caller chooses a number for each `ask`, and never reuses it. */
export type LedgerEvent =
  /**
   * All chunks of a pack that this seeder has. `isPlain`: none is compressed, so a piece can be sent in parts. Default:
   * as before, or false.
   */
  | {
      readonly kind: 'holds';
      readonly pack: PackId;
      readonly masks: PieceMasks;
      readonly isPlain?: boolean | undefined;
      /** Size of its largest piece. An answer has several pieces only if that is known. */
      readonly pieceBytes?: number | undefined;
      /**
       * The store does not have the pack any more. The ledger forgets it when no node wants it and none of it is being
       * sent.
       */
      readonly isGone?: boolean | undefined;
    }
  /** A standing ask. `isLacking`: it also names packs that this seeder does not know. */
  | {
      readonly kind: 'ask';
      readonly ask: number;
      readonly asker: PeerId;
      readonly entries: readonly AskEntry[];
      readonly isLacking: boolean;
      /**
       * Number of answers, the last ones that the asker was given, that may still be on their way. Undefined: unknown.
       */
      readonly arriving?: number | undefined;
      /** Whether the answer may have several pieces. Default: false. */
      readonly isFast?: boolean | undefined;
      /** Peers that sent wrong data to this asker, or do not deliver. */
      readonly distrusts: readonly PeerId[];
    }
  /** A direct request for a piece. Nodes send one to a seeder only when everything else has failed. */
  | {
      readonly kind: 'plain';
      readonly ask: number;
      readonly asker: PeerId;
      readonly pack: PackId;
      readonly piece: number;
      readonly mask: number;
    }
  /** The asker has left or withdrawn the ask. */
  | { readonly kind: 'askEnded'; readonly ask: number }
  /** Sending the answer ended successfully. */
  | { readonly kind: 'sent'; readonly ask: number }
  | { readonly kind: 'sendFailed'; readonly ask: number }
  | { readonly kind: 'peerGone'; readonly peer: PeerId }
  /** Nothing is given while the seeder is paused. Askers wait. */
  | { readonly kind: 'pause'; readonly isPaused: boolean }
  | { readonly kind: 'tick' };

export type LedgerAction =
  | {
      readonly kind: 'give';
      readonly ask: number;
      readonly pack: PackId;
      readonly piece: number;
      readonly mask: number;
      /** Number of following pieces of which the answer has the same chunks. No node was given these before. */
      readonly more: number;
      /** Set if some of the chunks were given before. */
      readonly regive: RegiveReason | undefined;
    }
  /** Nothing to give to this asker now. The seeder does not have the chunks in `lacking`. */
  | { readonly kind: 'dry'; readonly ask: number; readonly lacking: readonly PackMasks[] }
  /** All slots are in use. The asker keeps its place, behind `ahead` others. */
  | { readonly kind: 'wait'; readonly ask: number; readonly ahead: number };

export const ledgerDefaults = {
  /**
   * Number of pieces that are sent at once: as many as fill the link, within these limits (sender-slots.ts). Each one
   * occupies memory.
   */
  minSlots: 16,
  maxSlots: 320,
  /** Minimum number of chunks to send at once on slow links: 1, 2, 4, 8 or 16. Compressed pieces are never divided. */
  // With 2, sending 32 MiB at 20 Mbit/s to 20 and 40 hosts takes 1 to 4 % longer.
  minPartChunks: 1,
  /** Maximum size of an answer with several pieces. The protocol allows no more. */
  longAnswerBytes: 4_194_304,
  /** An ask is answered after this time, even if there is nothing to give. */
  longPollMs: 1500,
  /** A piece that is still requested this long after it was sent is given again. */
  regiveAfterMs: 5000,
  /** An asker that is silent for this time needs nothing any more. */
  forgetAskMs: 10_000,
} as const;

export type LedgerOptions = Readonly<Record<keyof typeof ledgerDefaults, number>>;

export interface LedgerStatus {
  readonly waiting: number;
  readonly serving: number;
  /** Number of pieces that may be sent at once now. */
  readonly slots: number;
  readonly gives: number;
  readonly regives: Readonly<Record<RegiveReason, number>>;
}
