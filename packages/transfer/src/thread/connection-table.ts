/** An incoming connection. */
export interface Incoming {
  readonly host: string;
  /** Undefined before the handshake. */
  readonly peer?: string;
  readonly isBusy?: boolean;
  close(): void;
}

export interface ConnectionLimits {
  readonly maxPerPeer: number;
  readonly maxPerHost: number;
  readonly maxTotal: number;
}

/**
 * Chooses the connection to close so that `added` fits, or undefined if it fits already. The victim belongs to the same
 * peer or host, or to the host with the most connections, so no host can lock out another one. It is the oldest idle
 * one if possible. `open` is in the order of age.
 */
function victimFor<T extends Incoming>(
  open: readonly T[],
  added: Pick<Incoming, 'host' | 'peer'>,
  limits: ConnectionLimits,
): T | undefined {
  const oldest = (group: readonly T[]): T | undefined => group.find(({ isBusy }) => !isBusy) ?? group[0];
  const ofPeer = open.filter(({ peer }) => peer !== undefined && peer === added.peer);
  if (ofPeer.length >= limits.maxPerPeer) return oldest(ofPeer);
  const ofHost = open.filter(({ host }) => host === added.host);
  if (ofHost.length >= limits.maxPerHost) return oldest(largestGroup(ofHost, ({ peer }) => peer));
  return open.length >= limits.maxTotal ? oldest(largestGroup(open, ({ host }) => host)) : undefined;
}

function largestGroup<T>(all: readonly T[], keyOf: (each: T) => unknown): readonly T[] {
  return Map.groupBy(all, keyOf)
    .values()
    .reduce((largest, group) => (group.length > largest.length ? group : largest));
}

/** Adds a connection to a set, and closes others if the limits require it. Returns how many it closed. */
export function addWithin<T extends Incoming>(open: Set<T>, added: T, limits: ConnectionLimits): number {
  let closed = 0;
  for (let victim: T | undefined; (victim = victimFor([...open], added, limits)); closed += 1) {
    open.delete(victim);
    victim.close();
  }
  open.add(added);
  return closed;
}
