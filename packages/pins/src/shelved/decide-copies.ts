/** Decides on which hosts a shelved snapshot is pinned. Pure. */
import type { PeerId } from '@quarry/content';
import { rankFor } from '../cluster/decide-hosts.ts';

export interface CopyHost {
  readonly peer: PeerId;
  readonly zone: string;
  /** Undefined: the host waits for approval. */
  readonly group: string | undefined;
}

export interface Copy extends CopyHost {
  readonly isComplete: boolean;
  /** False for a host that has left a short time ago, and may come back. */
  readonly isConnected: boolean;
}

export interface CopyFacts {
  /** Only the readers of the snapshot know it, so no other host can predict the choice. */
  readonly secret: string;
  /** The group in which the copies belong. Undefined: unknown, so no host gets a new copy. */
  readonly group: string | undefined;
  /** The hosts that have the pin. */
  readonly copies: readonly Copy[];
  /** Whether the host that has shelved the snapshot has it without a pin. */
  readonly hasUnpinnedSource: boolean;
  /** Whether hosts with a copy may exist that the seeder has not seen yet. */
  readonly mayMissCopies: boolean;
  /** The connected compute hosts. */
  readonly hosts: readonly CopyHost[];
  /** Whether the host has refused the pin, or does not answer. */
  readonly isUnable: (host: PeerId) => boolean;
  readonly wantedCopies: number;
}

/** A host with a copy can read the snapshot. So only this many are candidates, and a small zone does not get all. */
const MAX_CANDIDATES = 8;

/**
 * Adds at most one copy at a time, and only if a compute host can send it: no copy begins at the store. A copy in another
 * group does not count, and ends when the right group has one.
 */
export function decideCopies(facts: CopyFacts): { readonly add?: PeerId; readonly remove: readonly PeerId[] } {
  const { secret, group, wantedCopies } = facts;
  const isStray = (copy: Copy): boolean => group !== undefined && copy.group !== undefined && copy.group !== group;
  const isSource = ({ isComplete, isConnected }: Copy): boolean => isComplete && isConnected;
  const copies = facts.copies.filter((copy) => !isStray(copy));
  const sources = copies.filter(isSource);
  const strays = facts.copies.filter((copy) => copy.isConnected && isStray(copy));
  if (strays.length > 0 && (sources.length > 0 || wantedCopies === 0))
    return { remove: strays.map(({ peer }) => peer) };
  if (copies.length < wantedCopies) {
    // An operator who wants one copy wants no other host to read the snapshot.
    const hasSource = wantedCopies > 1 && (facts.copies.some(isSource) || facts.hasUnpinnedSource);
    const chosen = hasSource && !facts.mayMissCopies ? chooseHost({ ...facts, copies }) : undefined;
    return { ...(chosen && { add: chosen.peer }), remove: [] };
  }
  if (copies.length <= wantedCopies) return { remove: [] };
  const kept: Copy[] = [];
  for (let left = rankFor(secret, sources, ({ peer }) => peer); kept.length < wantedCopies; ) {
    const next = findInOtherZone(left, kept) ?? left[0];
    if (!next) return { remove: [] };
    kept.push(next);
    left = left.filter((copy) => copy !== next);
  }
  const surplus = copies.filter((copy) => copy.isConnected && !kept.includes(copy));
  return { remove: surplus.map(({ peer }) => peer) };
}

function chooseHost({ secret, group, copies, hosts, isUnable }: CopyFacts): CopyHost | undefined {
  if (group === undefined) return undefined;
  const others = hosts.filter((host) => host.group === group && !copies.some(({ peer }) => peer === host.peer));
  const candidates = rankFor(secret, others, ({ peer }) => peer).slice(0, MAX_CANDIDATES);
  const willing = candidates.filter(({ peer }) => !isUnable(peer));
  return findInOtherZone(willing, copies) ?? willing[0];
}

function findInOtherZone<Host extends CopyHost>(hosts: readonly Host[], taken: readonly CopyHost[]): Host | undefined {
  return hosts.find((host) => !taken.some(({ zone }) => zone === host.zone));
}
