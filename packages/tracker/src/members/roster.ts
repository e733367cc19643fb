import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { hasMoved } from './member.ts';
import type { HostEntry, Member } from './member.ts';

/** Saves are batched because many members can change together, for example at cluster startup. */
const SAVE_AFTER_MS = 2000;
export const MAX_MEMBERS = 4096;

/**
 * The saved list of the other hosts in the cluster, whether connected or not. A host uses it to find the next tracker,
 * and a tracker uses it to divide the origin limit. Entries never expire, because an absent host may still be running
 * on the other side of a network partition.
 */
export interface Roster {
  readonly members: ReadonlyMap<PeerId, Member>;
  add(member: Member): void;
  /** Removes the members for which `belongs` returns false. */
  retain(belongs: (peer: PeerId) => boolean): void;
  /** Saves pending changes immediately. */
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
 * Syncs the roster with the signed host list: drops banned or removed hosts, and adds listed nodes that have connected
 * at least once. An offline node therefore keeps its share of the origin limit even after a seeder is restored from a
 * backup. Listed seeders are not added, because the list may still contain the restored seeder's former identity.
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
      roster.add({ peer, role, host, zone, version, addresses: [], dataAddresses: [] });
  }
}

/** The fraction of all known hosts that are connected, from 0 to 1. */
export function shareOf(connected: readonly PeerId[], roster: ReadonlyMap<PeerId, Member>, self: PeerId): number {
  return connected.length / new Set([...connected, self, ...roster.keys()]).size;
}
