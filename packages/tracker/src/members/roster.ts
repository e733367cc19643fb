import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { hasMoved } from './member.ts';
import type { HostEntry, Member } from './member.ts';

/** Many members change at once, for example when a cluster starts. */
const SAVE_AFTER_MS = 2000;
export const MAX_MEMBERS = 4096;

/**
 * The saved member list: the other hosts that belong to the cluster, connected or not. A host looks here for the next
 * tracker, and a tracker divides the limit by it. An absent host may run in another part of a split cluster, so no
 * entry expires.
 */
export interface Roster {
  readonly members: ReadonlyMap<PeerId, Member>;
  add(member: Member): void;
  /** Removes the members for which `belongs` returns false. */
  retain(belongs: (peer: PeerId) => boolean): void;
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
  let cancelSave: (() => void) | undefined;
  const saveNow = (): void => {
    cancelSave?.();
    cancelSave = undefined;
    save([...members.values()]);
  };
  const changed = (): void => void (cancelSave ??= clock.after(SAVE_AFTER_MS, saveNow));
  return {
    members,
    add(member) {
      if (hasMoved(members.get(member.peer), member)) queueMicrotask(() => onMoved(member));
      if (members.size < MAX_MEMBERS || members.has(member.peer)) members.set(member.peer, member);
      changed();
    },
    retain(belongs) {
      for (const peer of members.keys()) if (!belongs(peer) && members.delete(peer)) changed();
    },
    close() {
      if (cancelSave) saveNow();
    },
  };
}

/**
 * Drops the expelled hosts, and adds the listed nodes that have ever connected. So an absent node keeps its share also
 * under a restored seeder. Listed seeders are not added, because one of them is the restored seeder's former identity.
 */
export function followHostList(
  roster: Roster,
  listed: Iterable<HostEntry>,
  { self, isExpelled }: { readonly self: PeerId; readonly isExpelled: (peer: PeerId) => boolean },
): void {
  roster.retain((peer) => !isExpelled(peer));
  for (const { peer, role, name: host, zone, version } of listed) {
    const isMissing = role === 'node' && version !== '' && peer !== self && !roster.members.has(peer);
    if (isMissing && !isExpelled(peer) && roster.members.size < MAX_MEMBERS)
      roster.add({ peer, role, host, zone, version, addresses: [], dataAddresses: [], clockAheadMs: 0 });
  }
}

/** The connected hosts, divided by all hosts: 0 to 1. */
export function shareOf(connected: readonly PeerId[], roster: ReadonlyMap<PeerId, Member>, self: PeerId): number {
  return connected.length / new Set([...connected, self, ...roster.keys()]).size;
}
