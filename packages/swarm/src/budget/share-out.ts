/** A member that wants a part of the budget. */
export interface Claim {
  readonly wantsReads: number;
  readonly heldReads: number;
  readonly sends: boolean;
  readonly wantsBytesPerSecond: number;
  /** Time since which it has had a read without interruption. Undefined: it has none. */
  readonly turnSinceMs: number | undefined;
  /** Whether the holder has reads, or may start one. Otherwise it cannot use bytes. */
  readonly mayRead: boolean;
  /** Time since which it has waited for a read. Undefined: it has one, or wants none. */
  readonly waitsSinceMs: number | undefined;
}

export interface Portion {
  bytesPerSecond: number;
  reads: number;
}

/**
 * Divides a rate between the members. Senders (seeders) get half, because each byte that they send serves many nodes,
 * and what the readers leave. Within each group all get the same, except members that want less.
 */
export function shareBytes<Id>(claims: ReadonlyMap<Id, Claim>, pool: number): Map<Id, number> {
  const portions = new Map<Id, number>();
  const caps = { senders: new Map<Id, number>(), readers: new Map<Id, number>() };
  for (const [id, claim] of claims) {
    if (claim.sends) caps.senders.set(id, claim.wantsBytesPerSecond);
    else if (claim.mayRead) caps.readers.set(id, claim.wantsBytesPerSecond);
  }
  const senders = waterLevel([...caps.senders.values()], pool / (caps.readers.size > 0 ? 2 : 1));
  const readers = waterLevel([...caps.readers.values()], pool - senders.used);
  const sendersAgain = waterLevel([...caps.senders.values()], pool - readers.used);
  for (const [group, level] of [
    [caps.senders, sendersAgain.level],
    [caps.readers, readers.level],
  ] as const) {
    for (const [id, cap] of group) portions.set(id, Math.min(cap, level));
  }
  return portions;
}

/**
 * Divides the reads: one for each member in turn until none is left. The member that has waited longest comes first.
 */
export function shareReads<Id>(
  claims: ReadonlyMap<Id, Claim>,
  reads: number,
  { nowMs, turnMs }: { readonly nowMs: number; readonly turnMs: number },
): Map<Id, number> {
  const portions = new Map<Id, number>();
  // 0: reading, and its turn has not ended. 1: waiting. 2: reading after the end of its turn.
  const stage = ({ turnSinceMs }: Claim): number =>
    turnSinceMs === undefined ? 1 : nowMs - turnSinceMs < turnMs ? 0 : 2;
  const order = [...claims]
    .filter(([, claim]) => claim.wantsReads > 0)
    .sort(([, a], [, b]) => {
      const since = (claim: Claim): number => claim.waitsSinceMs ?? claim.turnSinceMs ?? nowMs;
      // The member that has waited longest is first, and the one that has read longest is last.
      return stage(a) - stage(b) || (stage(a) === 2 ? since(b) - since(a) : since(a) - since(b));
    });
  if (reads === Infinity) {
    for (const [id] of order) portions.set(id, Infinity);
    return portions;
  }
  let left = reads;
  for (let round = 0, given = true; left > 0 && given; round += 1) {
    given = false;
    for (const [id, { wantsReads }] of order) {
      if (left === 0 || wantsReads <= round) continue;
      portions.set(id, (portions.get(id) ?? 0) + 1);
      left -= 1;
      given = true;
    }
  }
  return portions;
}

/** Max-min fairness: the level up to which all caps can be filled from `amount`. */
function waterLevel(caps: readonly number[], amount: number): { readonly level: number; readonly used: number } {
  if (caps.length === 0) return { level: 0, used: 0 };
  if (amount === Infinity) return { level: Infinity, used: 0 };
  let left = amount;
  let open = caps.length;
  for (const cap of caps.toSorted((a, b) => a - b)) {
    if (cap * open >= left) return { level: left / open, used: amount };
    left -= cap;
    open -= 1;
  }
  return { level: Infinity, used: amount - left };
}
