/** An incoming connection. */
export interface Incoming {
  /** The peer id. */
  readonly owner: string;
  readonly isBusy?: boolean;
  close(): void;
}

export interface ConnectionLimits {
  readonly maxPerOwner: number;
  readonly maxTotal: number;
}

/**
 * Chooses the connection to close so that `added` fits, or undefined if it fits already. The victim belongs to the same
 * owner, or to the owner with the most connections, so no host can lock out another one. It is the oldest idle one if
 * possible. `open` is in the order of age.
 */
function victimFor<T extends Incoming>(open: readonly T[], added: T, limits: ConnectionLimits): T | undefined {
  const oldest = (group: readonly T[]): T | undefined => group.find(({ isBusy }) => !isBusy) ?? group[0];
  const own = open.filter(({ owner }) => owner === added.owner);
  if (own.length >= limits.maxPerOwner) return oldest(own);
  if (open.length < limits.maxTotal) return undefined;
  const groups = Map.groupBy(open, ({ owner }) => owner).values();
  return oldest(groups.reduce((largest, group) => (group.length > largest.length ? group : largest)));
}

/** Adds a connection to a set, and closes another one if the limits require it. Returns how many it closed. */
export function addWithin<T extends Incoming>(open: Set<T>, added: T, limits: ConnectionLimits): number {
  const victim = victimFor([...open], added, limits);
  if (victim) open.delete(victim);
  victim?.close();
  open.add(added);
  return victim ? 1 : 0;
}
