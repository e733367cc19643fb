/**
 * Holds back new reads while hosts may be moving between trackers. A moving host's reads stay open at the origin, and for
 * a moment no tracker counts them.
 */
export interface Handover {
  /** Records that a host has left while it held this many slots. */
  reserve(slots: number, nowMs: number): void;
  /**
   * Returns the share from which new reads can start, and how many of its slots are reserved for hosts that have just
   * left. A larger share takes effect only after a delay, in which the remaining hosts arrive and report their reads.
   */
  advance(share: number, nowMs: number): { readonly share: number; readonly reserved: number };
}

/** Hosts that lose their tracker find another one, or act as their own, within this time. */
const HANDOVER_MS = 3000;

export function createHandover(): Handover {
  let lastShare = 0;
  let recent: { readonly share: number; readonly slots: number; readonly untilMs: number }[] = [];
  return {
    reserve(slots, nowMs) {
      if (slots > 0) recent.push({ share: 1, slots, untilMs: nowMs + HANDOVER_MS });
    },
    advance(share, nowMs) {
      if (share > lastShare) recent.push({ share: lastShare, slots: 0, untilMs: nowMs + HANDOVER_MS });
      lastShare = share;
      recent = recent.filter(({ untilMs }) => untilMs > nowMs);
      return {
        share: recent.reduce((least, one) => Math.min(least, one.share), share),
        reserved: recent.reduce((sum, { slots }) => sum + slots, 0),
      };
    },
  };
}
