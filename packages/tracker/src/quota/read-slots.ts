/** Decides which origin reads are allowed to run. A read that loses its slot stays open but receives no quota. */
import type { PeerId } from '@quarry/content';
import type { QuotaUpdate } from './quota-messages.ts';
import type { QuotaState } from './quota-state.ts';

export interface ReadSlots {
  /** Replaces a host's list of reads. Returns whether any of them is new. */
  update(peer: PeerId, reads: QuotaUpdate['reads'], nowMs: number): boolean;
  /** Returns the hosts whose slots have changed. */
  decide(state: QuotaState): Set<PeerId>;
  of(peer: PeerId): { readonly id: number }[];
  size(): number;
}

interface Read {
  readonly peer: PeerId;
  /** Whether the host claims that a previous tracker gave this read a slot. */
  readonly hadSlot: boolean;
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
export const NO_SLOT_MS = 300_000;

export function createReadSlots(): ReadSlots {
  const byHost = new Map<PeerId, Map<number, Read>>();
  const running = new Set<Read>();
  const waiting = new Set<Read>();
  /** The read that is running even though this tracker's share is less than one slot. */
  let exception: Read | undefined;

  const decide = ({ nowMs, limit, share, isSettling, isAlone }: QuotaState): Set<PeerId> => {
    const changed = new Set<PeerId>();
    const counts = new Map<PeerId, number>();
    const countOf = (read: Read): number => counts.get(read.peer) ?? 0;
    for (const read of running) counts.set(read.peer, countOf(read) + 1);
    const move = (read: Read, to: Set<Read>): void => {
      (to === running ? waiting : running).delete(read);
      to.add(read);
      counts.set(read.peer, countOf(read) + (to === running ? 1 : -1));
      read.sinceMs = nowMs;
      changed.add(read.peer);
    };
    if (isSettling && limit.reads < Infinity) {
      for (const read of waiting) if (read.hadSlot && running.size < limit.reads) move(read, running);
      return changed;
    }
    // Only one side of a network partition can have the majority, so only one tracker rounds up.
    const slots = share > 0.5 ? Math.ceil(limit.reads * share - 1e-9) : Math.floor(limit.reads * share + 1e-9);
    const newestOfBusiestHost = (): Read => [...running].reduce((a, b) => (countOf(b) >= countOf(a) ? b : a));
    while (running.size > (running.has(exception as Read) ? Math.max(1, slots) : slots))
      move(newestOfBusiestHost(), waiting);
    if (running.size + waiting.size <= slots) for (const read of waiting) move(read, running);
    while (waiting.size > 0) {
      const next = [...waiting].reduce((a, b) => (countOf(b) < countOf(a) ? b : a));
      const waitedMs = nowMs - next.sinceMs;
      if (running.size >= slots && running.size > 0) {
        const last = newestOfBusiestHost();
        const isUnfair = countOf(last) - countOf(next) >= 2 && waitedMs >= UNFAIR_MS;
        const isOver = slots <= 1 && countOf(next) === 0 && Math.min(waitedMs, nowMs - last.sinceMs) >= ONLY_SLOT_MS;
        if (!isUnfair && !isOver) break;
        move(last, waiting);
      } else if (slots === 0 && waitedMs < (isAlone ? ALONE_MS : NO_SLOT_MS)) break;
      exception = slots === 0 ? next : undefined;
      move(next, running);
    }
    return changed;
  };

  return {
    update(peer, reads, nowMs) {
      const before = byHost.get(peer) ?? new Map<number, Read>();
      const after = new Map<number, Read>();
      for (const { id, hasSlot } of reads) after.set(id, before.get(id) ?? { peer, hadSlot: hasSlot, sinceMs: nowMs });
      for (const [id, read] of before) if (!after.has(id) && !running.delete(read)) waiting.delete(read);
      const added = [...after].filter(([id]) => !before.has(id));
      for (const [, read] of added) waiting.add(read);
      if (after.size > 0) byHost.set(peer, after);
      else byHost.delete(peer);
      return added.length > 0;
    },
    decide,
    of: (peer) => [...(byHost.get(peer) ?? [])].filter(([, read]) => running.has(read)).map(([id]) => ({ id })),
    size: () => running.size,
  };
}
