/** An incoming connection. */
export interface Incoming {
  /** The peer ID. */
  readonly owner: string;
  readonly isBusy?: boolean;
  close(): void;
}

export interface ConnectionLimits {
  readonly maxPerOwner: number;
  readonly maxTotal: number;
}

/**
 * Chooses a connection to close so that `added` fits, or returns undefined if it already fits. The victim belongs to
 * the owner of `added` or to the owner with the most connections, so no host can lock out another. The oldest idle
 * connection is preferred. `open` is ordered oldest first.
 */
function victimFor<T extends Incoming>(open: readonly T[], added: T, limits: ConnectionLimits): T | undefined {
  const oldest = (group: readonly T[]): T | undefined => group.find(({ isBusy }) => !isBusy) ?? group[0];
  const own = open.filter(({ owner }) => owner === added.owner);
  if (own.length >= limits.maxPerOwner) return oldest(own);
  if (open.length < limits.maxTotal) return undefined;
  const groups = Map.groupBy(open, ({ owner }) => owner).values();
  return oldest(groups.reduce((largest, group) => (group.length > largest.length ? group : largest)));
}

/**
 * Adds a connection to the set, closing another one if the limits require it. Returns the number of connections closed.
 */
export function addWithin<T extends Incoming>(open: Set<T>, added: T, limits: ConnectionLimits): number {
  const victim = victimFor([...open], added, limits);
  if (victim) open.delete(victim);
  victim?.close();
  open.add(added);
  return victim ? 1 : 0;
}
