import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { hasMoved } from './member.ts';
import type { Member } from './member.ts';

/** A member that has vanished may be in the other half of a split cluster. It counts for this long. */
const ABSENT_MS = 600_000;
/** Many members change at once, for example when a cluster starts. */
const SAVE_AFTER_MS = 2000;
export const MAX_MEMBERS = 4096;
/** Several hosts may share an address behind NAT. */
export const MAX_MEMBERS_PER_MACHINE = 16;

const LOOPBACK = /^(|127\..*|::1|::ffff:127\..*|localhost)$/;

/** See `Session.machine`. */
export function machineOf({ peer, seenAt }: Pick<Member, 'peer' | 'seenAt'>): string {
  return LOOPBACK.test(seenAt) ? peer : seenAt;
}

/**
 * The saved member list: the other hosts that belong to the cluster, connected or not. A host looks here for the next
 * tracker, and a tracker divides the limit by it.
 */
export interface Roster {
  readonly members: ReadonlyMap<PeerId, Member>;
  add(member: Member): void;
  remove(peer: PeerId): void;
  /** Removes the members that were missing from `present` for ten minutes. */
  expire(present: ReadonlyMap<PeerId, Member>): void;
  /** Saves changes now. */
  close(): void;
}

export function createRoster(
  clock: Clock,
  saved: readonly Member[],
  save: (members: readonly Member[]) => void,
  onMoved: (member: Member) => void = () => {},
): Roster {
  const members = new Map(saved.slice(0, MAX_MEMBERS).map((member) => [member.peer, member]));
  const absentSinceMs = new Map<PeerId, number>();
  let cancelSave: (() => void) | undefined;
  const saveNow = (): void => {
    cancelSave?.();
    cancelSave = undefined;
    save([...members.values()]);
  };
  const changed = (): void => void (cancelSave ??= clock.after(SAVE_AFTER_MS, saveNow));
  const remove = (peer: PeerId): void => {
    absentSinceMs.delete(peer);
    if (members.delete(peer)) changed();
  };
  return {
    members,
    add(member) {
      if (hasMoved(members.get(member.peer), member)) queueMicrotask(() => onMoved(member));
      members.delete(member.peer);
      absentSinceMs.delete(member.peer);
      const machine = machineOf(member);
      const siblings = machine === member.peer ? [] : [...members.values()].filter(({ seenAt }) => seenAt === machine);
      const [oldest] = siblings.length >= MAX_MEMBERS_PER_MACHINE ? siblings : [];
      if (oldest) remove(oldest.peer);
      if (members.size < MAX_MEMBERS) members.set(member.peer, member);
      changed();
    },
    remove,
    expire(present) {
      const nowMs = clock.now();
      for (const peer of members.keys()) {
        if (present.has(peer)) continue;
        if (nowMs - (absentSinceMs.get(peer) ?? nowMs) >= ABSENT_MS) remove(peer);
        else if (!absentSinceMs.has(peer)) absentSinceMs.set(peer, nowMs);
      }
    },
    close() {
      if (cancelSave) saveNow();
    },
  };
}

/** The machines that are connected, divided by all machines: 0 to 1. Identities do not count, because they are free. */
export function shareOf(connected: Iterable<Member>, roster: ReadonlyMap<PeerId, Member>, self: PeerId): number {
  const here = new Set<string>();
  for (const member of connected) here.add(machineOf(roster.get(member.peer) ?? member));
  const all = new Set([...here, self]);
  for (const member of roster.values()) all.add(machineOf(member));
  return here.size / all.size;
}
