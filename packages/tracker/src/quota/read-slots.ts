/** Decides which origin reads are allowed to run. A read that loses its slot stays open but receives no quota. */
import type { PeerId } from '@quarry/content';
import { createHandover } from './handover.ts';
import type { QuotaUpdate } from './quota-messages.ts';
import type { QuotaState } from './quota-state.ts';

export interface ReadSlots {
  /** Replaces a host's list of reads. Returns whether any of them is new. */
  update(peer: PeerId, reads: QuotaUpdate['reads'], nowMs: number): boolean;
  leave(peer: PeerId, nowMs: number): void;
  /** Returns the hosts whose slots have changed. `isComplete` means that every member has reported its reads. */
  decide(state: QuotaState, isComplete: boolean): Set<PeerId>;
  of(peer: PeerId): { readonly id: number }[];
  size(): number;
}

interface Read {
  readonly peer: PeerId;
  /**
   * Whether the read is open at the origin, and lost its slot to a change of tracker or share. Such reads resume before
   * any new read starts.
   */
  isInterrupted: boolean;
  /** When the read acquired its slot or started waiting. */
  sinceMs: number;
}

/**
 * After waiting this long, a read preempts a slot from another host if that host holds at least two more slots than the
 * read's host.
 */
const UNFAIR_MS = 5000;
/** If there is only one slot, a read preempts it after waiting this long. */
const ONLY_SLOT_MS = 600_000;
/**
 * If this tracker's share of the read limit is less than one slot, it still allows one read at a time after this wait
 * (`ALONE_MS` for an isolated host, otherwise `NO_SLOT_MS`). The cluster can then exceed its limit on concurrent reads.
 */
const ALONE_MS = 10_000;
const NO_SLOT_MS = 300_000;

/** Only one side of a network partition can have the majority, so only one tracker rounds up. */
function slotsOf(reads: number, share: number): number {
  if (reads === Infinity) return reads;
  return share > 0.5 ? Math.ceil(reads * share - 1e-9) : Math.floor(reads * share + 1e-9);
}

export function createReadSlots(): ReadSlots {
  const handover = createHandover();
  const byHost = new Map<PeerId, Map<number, Read>>();
  const running = new Set<Read>();
  const waiting = new Set<Read>();
  /** The read that is running even though this tracker's share is less than one slot. */
  let exception: Read | undefined;

  const decide: ReadSlots['decide'] = ({ nowMs, limit, share, connectedHosts }, isComplete) => {
    const changed = new Set<PeerId>();
    const counts = new Map<PeerId, number>();
    const countOf = (read: Read): number => counts.get(read.peer) ?? 0;
    for (const read of running) counts.set(read.peer, countOf(read) + 1);
    const move = (read: Read, to: Set<Read>): Read => {
      (to === running ? waiting : running).delete(read);
      to.add(read);
      counts.set(read.peer, countOf(read) + (to === running ? 1 : -1));
      read.sinceMs = nowMs;
      read.isInterrupted = false;
      changed.add(read.peer);
      return read;
    };
    const slots = slotsOf(limit.reads, share);
    const settled = handover.advance(share, nowMs);
    const isSettled = isComplete || limit.reads === Infinity;
    const slotsForNew = isSettled ? slots : slotsOf(limit.reads, settled.share) - settled.reserved;
    const newestOfBusiestHost = (): Read => [...running].reduce((a, b) => (countOf(b) >= countOf(a) ? b : a));
    const oldestOfIdlestHost = (reads: Iterable<Read>): Read =>
      [...reads].reduce((a, b) => (countOf(b) < countOf(a) ? b : a));
    while (running.size > (running.has(exception as Read) ? Math.max(1, slots) : slots))
      move(newestOfBusiestHost(), waiting).isInterrupted = true;
    if (running.size + waiting.size <= slotsForNew) for (const read of waiting) move(read, running);
    const interrupted = new Set(waiting.values().filter(({ isInterrupted }) => isInterrupted));
    while (interrupted.size > 0 && running.size < slots)
      interrupted.delete(move(oldestOfIdlestHost(interrupted), running));
    while (waiting.size > 0) {
      const next = oldestOfIdlestHost(waiting);
      const waitedMs = nowMs - next.sinceMs;
      if (running.size >= slots && running.size > 0) {
        const last = newestOfBusiestHost();
        const isUnfair = countOf(last) - countOf(next) >= 2 && waitedMs >= UNFAIR_MS;
        const isOver = slots <= 1 && countOf(next) === 0 && Math.min(waitedMs, nowMs - last.sinceMs) >= ONLY_SLOT_MS;
        if (!isUnfair && !isOver) break;
        move(last, waiting);
      } else if (slots === 0 ? waitedMs < (connectedHosts === 1 ? ALONE_MS : NO_SLOT_MS) : running.size >= slotsForNew)
        break;
      exception = slots === 0 ? next : undefined;
      move(next, running);
    }
    return changed;
  };

  return {
    update(peer, reads, nowMs) {
      const before = byHost.get(peer) ?? new Map<number, Read>();
      const after = new Map<number, Read>();
      for (const { id, hasSlot } of reads)
        after.set(id, before.get(id) ?? { peer, isInterrupted: hasSlot, sinceMs: nowMs });
      for (const [id, read] of before) if (!after.has(id) && !running.delete(read)) waiting.delete(read);
      const added = [...after].filter(([id]) => !before.has(id));
      for (const [, read] of added) waiting.add(read);
      if (after.size > 0) byHost.set(peer, after);
      else byHost.delete(peer);
      return added.length > 0;
    },
    leave(peer, nowMs) {
      handover.reserve(this.of(peer).length, nowMs);
      this.update(peer, [], nowMs);
    },
    decide,
    of: (peer) => [...(byHost.get(peer) ?? [])].filter(([, read]) => running.has(read)).map(([id]) => ({ id })),
    size: () => running.size,
  };
}
