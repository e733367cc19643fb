import type { Random } from '@quarry/runtime';
import { pickIndex } from './scheduler-state.ts';

/**
 * Determines how many pieces must be in flight to fill this node's link, from measurements. More requests hide the time
 * between a request and its answer. A round trip of 2.2 ms is worth a quarter of a 1 MiB piece at 1 Gbit/s, and two and
 * a half pieces at 10 Gbit/s.
 */
export interface LinkPace {
  /** A piece was received or sent. `bytes`: its size on the link. */
  received(bytes: number, nowMs: number): void;
  sent(bytes: number, nowMs: number): void;
  /** A short request was answered after this time. */
  roundTrip(ms: number, nowMs: number): void;
  readonly slots: PaceSlots;
  /** Average size of recent pieces on the link. */
  readonly pieceBytes: number;
  /** Time that the link needs for one piece. */
  readonly pieceMs: number;
  /**
   * Maximum delay of an announcement, so that several pieces fit into one. `holders`: number of connected peers that
   * already have the piece. A few peers learn of rare pieces almost at once, because all nodes wait for a piece
   * that has just left the seeder. With 100 nodes at 10 Gbit/s and 512 pieces this reduces the time above the bound
   * from 27 to 18 %.
   */
  reportDelay(holders: number): NewsDelay;
  /** Highest recent rate. Before the first measurement the configured value, or 0. */
  readonly linkBytesPerSecond: number;
  /**
   * Speed of the link itself: the configured one, if nothing faster was measured. A host with a busy CPU receives more
   * slowly than its link could. 0: unknown.
   */
  readonly capacityBytesPerSecond: number;
  readonly roundTripMs: number;
}

/** Maximum delay of an announcement in milliseconds. */
export interface NewsDelay {
  /** Until the first few peers receive it. They pass the piece on. */
  readonly fewMs: number;
  readonly allMs: number;
}

export interface PaceSlots {
  /** Maximum number of pieces that a sender serves at once. */
  readonly slots: number;
  /** Maximum number of requests that wait for a slot there. */
  readonly queue: number;
  /**
   * Maximum number of pieces that a receiver has in flight. More than a sender accepts would starve nodes with few
   * neighbours.
   */
  readonly window: number;
}

/**
 * From measurements of the prototype at 1 and 10 Gbit/s, and from the simulator. 8 flows share a link evenly. For each
 * piece that a round trip is worth, three more are in flight and three more wait. A receiver has one request less than
 * a sender accepts. One more would save 0.4 %, and cause two to three times as many "busy" answers.
 */
const BASE: PaceSlots = { slots: 8, queue: 2, window: 9 };
const PER_PIECE = { slots: 3, queue: 3 };
/**
 * If a piece takes longer than this, more flows share the link better: 32 MiB at 20 Mbit/s to 40 hosts take 1.07
 * instead of 1.09 times the bound.
 */
const SLOW_PIECE_MS = 20;
const SLOW_SLOTS = 4;
/** Limit in pieces, because each slot holds a piece in memory. */
const MAX_PIECES_OF_DELAY = 8;
/**
 * Longer round trips are caused by queues, and more requests would make these longer. Without this limit a node with a
 * full link at 2 Mbit/s had 61 pieces in flight, 16 seconds of its link.
 */
const MAX_ROUND_TRIP_MS = 20;
/** Number of consecutive pieces in one measurement of the rate. With fewer the result is random. */
const BATCH_PIECES = 64;
/** Time for one piece at 1 Gbit/s, used until the rate is known. */
const FIRST_PIECE_MS = 8.4;
/**
 * Delay of announcements, in pieces. A delay of 10 ms costs nothing at 10 Gbit/s, and 80 ms cost 0.2 % at 1 Gbit/s
 * (simulated with 100 nodes).
 */
const REPORT_PIECES = 10;
const MIN_REPORT_MS = 10;
const MAX_REPORT_MS = 80;
/**
 * Maximum delay on slow links. It costs less than 1 % (simulated with 40 nodes at 20 Mbit/s, and 20 at 8 and 4 Mbit/s).
 * With 500 ms, 20 nodes at 4 Mbit/s spend more of their link on announcements than on pieces.
 */
const SLOW_REPORT_MS = 2000;
/** A piece is rare if at most this number of connected peers have it. */
const RARE_HOLDERS = 1;
/** Measurements expire after this time, because the link may have changed. */
const FORGET_MS = 60_000;

/** `linkBytesPerSecond`: the configured rate of the link, used until it was measured. 0: unknown. */
export function createLinkPace({
  linkBytesPerSecond: given = 0,
}: {
  readonly linkBytesPerSecond?: number;
} = {}): LinkPace {
  const inward = createPeakRate();
  const outward = createPeakRate();
  let pieceBytes = 1024 * 1024;
  let roundTripMs = 0;
  let roundTripAtMs = -Infinity;
  let slots = BASE;

  const rateNow = (): number => Math.max(inward.bytesPerSecond, outward.bytesPerSecond) || given;
  const pieceMs = (): number => {
    const rate = rateNow();
    return rate > 0 ? (1000 * pieceBytes) / rate : FIRST_PIECE_MS;
  };
  const refresh = (): void => {
    const delay = Math.min(MAX_PIECES_OF_DELAY, (roundTripMs / 1000) * (rateNow() / pieceBytes));
    const slow = pieceMs() > SLOW_PIECE_MS ? SLOW_SLOTS : 0;
    const senders = BASE.slots + slow + Math.floor(PER_PIECE.slots * delay);
    const queue = BASE.queue + Math.floor(PER_PIECE.queue * delay);
    slots = { slots: senders, queue, window: senders + queue - 1 };
  };
  const passed = (direction: PeakRate, bytes: number, nowMs: number): void => {
    pieceBytes += (bytes - pieceBytes) / BATCH_PIECES;
    if (direction.passed(bytes, nowMs)) refresh();
  };
  refresh();
  return {
    received: (bytes, nowMs) => passed(inward, bytes, nowMs),
    sent: (bytes, nowMs) => passed(outward, bytes, nowMs),
    roundTrip(ms, nowMs) {
      // The shortest time counts. Longer ones are caused by busy CPUs, where more requests do not help.
      if (ms > roundTripMs && nowMs - roundTripAtMs < FORGET_MS) return;
      roundTripMs = Math.min(MAX_ROUND_TRIP_MS, ms);
      roundTripAtMs = nowMs;
      refresh();
    },
    get slots() {
      return slots;
    },
    get pieceBytes() {
      return pieceBytes;
    },
    get pieceMs() {
      return pieceMs();
    },
    reportDelay(holders) {
      const mostMs = pieceMs() > SLOW_PIECE_MS ? SLOW_REPORT_MS : MAX_REPORT_MS;
      const allMs = Math.max(MIN_REPORT_MS, Math.min(mostMs, REPORT_PIECES * pieceMs()));
      const fewMs = holders <= RARE_HOLDERS ? Math.max(1, Math.min(MAX_REPORT_MS, pieceMs())) : allMs;
      return { fewMs, allMs };
    },
    get linkBytesPerSecond() {
      return rateNow();
    },
    get capacityBytesPerSecond() {
      return Math.max(rateNow(), given);
    },
    get roundTripMs() {
      return roundTripMs;
    },
  };
}

interface PeakRate {
  /** Returns whether the rate has changed. */
  passed(bytes: number, nowMs: number): boolean;
  readonly bytesPerSecond: number;
}

/** The highest rate of any batch. Expires after a minute. */
function createPeakRate(): PeakRate {
  let bytesPerSecond = 0;
  let peakAtMs = -Infinity;
  let sinceMs: number | undefined;
  let pieces = 0;
  let bytes = 0;
  return {
    passed(more, nowMs) {
      sinceMs ??= nowMs;
      pieces += 1;
      bytes += more;
      if (pieces <= BATCH_PIECES || nowMs <= sinceMs) return false;
      const rate = ((bytes - more) * 1000) / (nowMs - sinceMs);
      sinceMs = nowMs;
      pieces = 1;
      bytes = more;
      if (rate <= bytesPerSecond && nowMs - peakAtMs < FORGET_MS) return false;
      bytesPerSecond = rate;
      peakAtMs = nowMs;
      return true;
    },
    get bytesPerSecond() {
      return bytesPerSecond;
    },
  };
}

/** A running mean and deviation, as TCP estimates its round trip time (RFC 6298: gains 1/8 and 1/4). */
export interface Smoothed {
  observe(value: number): void;
  /** Whether there was any observation yet. */
  readonly isKnown: boolean;
  readonly mean: number;
  /** The mean plus four deviations. Nearly all values are lower. */
  readonly upper: number;
}

export function createSmoothed(first: number): Smoothed {
  let mean = first;
  let deviation = first / 2;
  let isFirst = true;
  return {
    observe(value) {
      if (isFirst) {
        isFirst = false;
        mean = value;
        deviation = value / 2;
        return;
      }
      deviation += (Math.abs(value - mean) - deviation) / 4;
      mean += (value - mean) / 8;
    },
    get isKnown() {
      return !isFirst;
    },
    get mean() {
      return mean;
    },
    get upper() {
      return mean + 4 * deviation;
    },
  };
}

/**
 * Decides when to send announcements to which peer. Two nodes that fetch the same packs exchange their news in one
 * request: the answer contains the news of the other node. So each sends half as many requests. Pure: the time is
 * passed in.
 */
export interface ReportTimes<Peer> {
  /** There is news for these peers. `delay` may let a few of them receive it sooner. */
  changed(peers: ReadonlySet<Peer>, nowMs: number, delay: NewsDelay): void;
  /** The peers whose time has come. They stay due until `reported` is called, but do not affect `nextMs` any more. */
  due(nowMs: number): Peer[];
  isDue(peer: Peer, nowMs: number): boolean;
  /** The peer has received all news. */
  reported(peer: Peer): void;
  /** Time of the next call of `due`. Undefined: none is needed. */
  readonly nextMs: number | undefined;
}

/**
 * Number of peers that receive rare news sooner. If all receive it at once, 40 nodes send 1.4 times as many messages at
 * 1 and 10 Gbit/s. 2, 4 and 8 take the same time (simulated).
 */
const FEW_PEERS = 4;
/** Factor by which the second of two nodes waits longer, so that both do not send their news at the same moment. */
const SECOND_WAITS = 1.5;

/** `isFirst`: whether this node sends first, and not the peer. */
export function createReportTimes<Peer>(random: Random, isFirst: (peer: Peer) => boolean): ReportTimes<Peer> {
  const dueMs = new Map<Peer, number>();
  /** May be too early if that peer was updated since. Then `due` returns nothing once. */
  let earliestMs = Infinity;
  return {
    changed(peers, nowMs, { fewMs, allMs }) {
      const isRare = fewMs < allMs && peers.size > 0;
      const first = isRare ? pickIndex(random, peers.size) : 0;
      let at = 0;
      for (const peer of peers) {
        // A few consecutive peers, beginning at a random one.
        const isOfFew = isRare && (at - first + peers.size) % peers.size < FEW_PEERS;
        at += 1;
        const byMs = nowMs + (isOfFew ? fewMs : isFirst(peer) ? allMs : SECOND_WAITS * allMs);
        const known = dueMs.get(peer);
        if (known === undefined || byMs < known) dueMs.set(peer, byMs);
        if (byMs < earliestMs) earliestMs = byMs;
      }
    },
    due(nowMs) {
      const peers: Peer[] = [];
      earliestMs = Infinity;
      for (const [peer, atMs] of dueMs) {
        if (atMs <= nowMs) peers.push(peer);
        else if (atMs < earliestMs) earliestMs = atMs;
      }
      return peers;
    },
    isDue: (peer, nowMs) => (dueMs.get(peer) ?? Infinity) <= nowMs,
    reported(peer) {
      dueMs.delete(peer);
      if (dueMs.size === 0) earliestMs = Infinity;
    },
    get nextMs() {
      return earliestMs === Infinity ? undefined : earliestMs;
    },
  };
}
