import type { Storm, StormRun, StormUnshelve } from '@quarry/scenario';

/**
 * Returns the indexes of the unshelves that must finish regardless of the order of events.
 *
 * The unshelving host must not be malicious, must stay alive from the request onward (an earlier restart is fine), and
 * must not be unreachable for long. Each chunk that the host is missing needs one of these reliable sources:
 * - Glance, if nodes may read from it and any outage of Glance or of the path to it is short. The limit on concurrent
 *   reads must also leave a slot for the host (see `hasReadLeft`).
 * - A seeder that stays up, or that shuts down gracefully after the unshelve has arrived. A graceful shutdown leaves
 *   the data on three hosts, so at most two hosts may be lost. A host is lost if it is malicious, is partitioned, or
 *   dies shortly before or after the shutdown.
 * - Another honest host that has the chunk cached from the start or shelves it in time. That host must stay up, or
 *   return from a short outage with all its data.
 *
 * An unsigned image has only the first source, because no host can use its chunks until a seeder has read it from Glance.
 * Chunks that other hosts fetch during the run do not count as sources. An outage is short if it lasts at most
 * MAX_OUTAGE_MS without interruption. That limit leaves time to retry a suspended source before the fetch fails after a
 * minute without progress.
 *
 * This function assumes that the scenario's time limit is generous, and ignores faults after that limit.
 */
export function expectedToFinish(storm: Storm): ReadonlySet<number> {
  const facts = readFaults(storm);
  const expected = new Set<number>();
  for (const [index, unshelve] of storm.unshelves.entries())
    if (mustFinish(storm, facts, unshelve)) expected.add(index);
  return expected;
}

/** During a graceful shutdown, a seeder waits until this many other hosts have each segment that is still needed. */
export const LEAVE_HOLDERS = 3;
/** The longest outage that an unshelve must survive. Outages at most GAP_MS apart count as one. */
const MAX_OUTAGE_MS = 20_000;
const GAP_MS = 5_000;
/** If a host dies within this time before the seeders shut down, they may not have detected its failure yet. */
const UNDETECTED_FAILURE_MS = 10_000;

interface Interval {
  readonly fromMs: number;
  readonly untilMs: number;
}

interface HostFacts {
  /** Periods in which the host is stalled or dead. `untilMs` is Infinity if the host never recovers. */
  readonly outages: Interval[];
  /** Times at which the host is killed, in ascending order. */
  readonly killsMs: number[];
  isTorn: boolean;
  isMalicious: boolean;
}

interface Facts {
  readonly hosts: readonly HostFacts[];
  readonly partitions: readonly (Interval & { readonly hosts: ReadonlySet<number> })[];
  readonly originOutages: readonly Interval[];
  readonly seedersLeave: { readonly atMs: number; readonly isOrderly: boolean } | undefined;
}

function readFaults(storm: Storm): Facts {
  const hosts = storm.hosts.map((): HostFacts => ({ outages: [], killsMs: [], isTorn: false, isMalicious: false }));
  const partitions: (Interval & { readonly hosts: ReadonlySet<number> })[] = [];
  const originOutages: Interval[] = [];
  let seedersLeave: Facts['seedersLeave'];
  const until = (untilMs: number): number => (untilMs < storm.limitMs ? untilMs : Infinity);
  for (const fault of storm.faults.toSorted((a, b) => a.atMs - b.atMs)) {
    if (fault.atMs >= storm.limitMs) continue;
    const host = 'host' in fault ? hosts[fault.host] : undefined;
    switch (fault.kind) {
      case 'kill':
        host?.killsMs.push(fault.atMs);
        host?.outages.push({ fromMs: fault.atMs, untilMs: Infinity });
        break;
      case 'restart': {
        const death =
          host?.outages.findLastIndex(
            (outage) => outage.untilMs === Infinity && host.killsMs.includes(outage.fromMs),
          ) ?? -1;
        const died = host?.outages[death];
        if (host && died) host.outages[death] = { fromMs: died.fromMs, untilMs: fault.atMs };
        if (host && fault.tornChunks > 0) host.isTorn = true;
        break;
      }
      case 'stall':
        host?.outages.push({ fromMs: fault.atMs, untilMs: until(fault.untilMs) });
        break;
      case 'malicious':
        if (host) host.isMalicious = true;
        break;
      case 'partition':
        partitions.push({ fromMs: fault.atMs, untilMs: until(fault.untilMs), hosts: new Set(fault.hosts) });
        break;
      case 'originFails':
        originOutages.push({ fromMs: fault.atMs, untilMs: until(fault.untilMs) });
        break;
      case 'seedersLeave':
        if (fault.count === undefined || fault.count >= storm.origin.seeders) seedersLeave ??= fault;
        break;
      case 'slowLink':
      case 'slowCpu':
        break; // A slow host must still finish.
    }
  }
  return { hosts, partitions, originOutages, seedersLeave };
}

function mustFinish(storm: Storm, facts: Facts, unshelve: StormUnshelve): boolean {
  const { host, atMs } = unshelve;
  const self = facts.hosts[host];
  if (self === undefined || atMs >= storm.limitMs) return false;
  if (self.isMalicious || self.killsMs.some((killMs) => killMs >= atMs)) return false;
  // The unshelve arrives while the host is dead.
  if (self.outages.some(({ fromMs, untilMs }) => self.killsMs.includes(fromMs) && atMs < untilMs)) return false;

  const toStore = partitionsBetween(facts, host, undefined);
  const canReach = (outages: readonly Interval[]): boolean => areShort([...self.outages, ...outages], atMs);
  const mayRead = storm.origin.isReadable && hasReadLeft(storm, facts, host);
  if (mayRead && canReach([...toStore, ...facts.originOutages])) return true;
  if (storm.images[unshelve.image]?.isUnread) return false;
  // A seeder that shuts down gracefully waits only for the unshelves that it has heard of.
  const leavesAtMs = facts.seedersLeave?.atMs ?? Infinity;
  const isUnheard = [...self.outages, ...toStore].some((one) => one.fromMs <= atMs && one.untilMs > leavesAtMs);
  if (storm.origin.seeders > 0 && seedersStayFor(storm, facts, atMs) && !isUnheard && canReach(toStore)) return true;

  const holders = storm.hosts.flatMap((_, other) => {
    const holder = facts.hosts[other];
    if (holder === undefined || holder.isMalicious || holder.isTorn) return [];
    const reaches = canReach(other === host ? [] : [...holder.outages, ...partitionsBetween(facts, host, other)]);
    return reaches
      ? [{ other, runs: cachedRuns(storm, facts, other, other === host ? atMs : atMs + MAX_OUTAGE_MS) }]
      : [];
  });
  const runs = holders.flatMap((holder) => holder.runs);
  return (storm.images[unshelve.image]?.runs ?? []).every((run) => isCovered(run, runs));
}

/**
 * Whether the limit on concurrent Glance reads leaves a slot for this host. A tracker grants only the share of the
 * limit that belongs to its connected members, because disconnected members may be reading too. Only a tracker with a
 * majority of the members rounds its share up.
 */
function hasReadLeft(storm: Storm, facts: Facts, host: number): boolean {
  const { budgetReads, seeders } = storm.origin;
  const lost = facts.hosts.filter(
    ({ outages }, other) =>
      other !== host && !areShort([...outages, ...partitionsBetween(facts, host, other)], -Infinity),
  ).length;
  const share = 1 - (lost + (facts.seedersLeave === undefined ? 0 : seeders)) / (storm.hosts.length + seeders);
  return share > 0.5 || budgetReads * share >= 1;
}

/** Whether the seeders stay up long enough to serve an unshelve that arrives at `atMs`. */
function seedersStayFor(storm: Storm, facts: Facts, atMs: number): boolean {
  if (facts.seedersLeave === undefined) return true;
  if (!facts.seedersLeave.isOrderly || atMs >= facts.seedersLeave.atMs) return false;
  const sinceMs = facts.seedersLeave.atMs - UNDETECTED_FAILURE_MS;
  const lost = storm.hosts.filter((_, index) => {
    const host = facts.hosts[index];
    if (host === undefined || host.isMalicious || host.isTorn) return true;
    if (host.killsMs.some((killMs) => killMs >= sinceMs)) return true;
    return !areShort([...host.outages, ...partitionsBetween(facts, index, undefined)], sinceMs);
  });
  return lost.length < LEAVE_HOLDERS;
}

/** Returns the partitions that separate two hosts, or a host and the origin if `other` is undefined. */
function partitionsBetween(facts: Facts, one: number, other: number | undefined): readonly Interval[] {
  return facts.partitions.filter(({ hosts }) => hosts.has(one) !== (other !== undefined && hosts.has(other)));
}

/** Whether every outage that ends after `sinceMs` lasts at most MAX_OUTAGE_MS, after merging adjacent outages. */
function areShort(outages: readonly Interval[], sinceMs: number): boolean {
  let stretch: Interval | undefined;
  for (const { fromMs, untilMs } of outages.toSorted((a, b) => a.fromMs - b.fromMs)) {
    if (untilMs <= sinceMs) continue;
    const follows = stretch !== undefined && fromMs <= stretch.untilMs + GAP_MS;
    stretch =
      stretch !== undefined && follows
        ? { fromMs: stretch.fromMs, untilMs: Math.max(stretch.untilMs, untilMs) }
        : { fromMs, untilMs };
    if (stretch.untilMs - stretch.fromMs > MAX_OUTAGE_MS) return false;
  }
  return true;
}

/**
 * Returns the chunks that a host has without fetching them: its initial cache, plus images that it shelves by `byMs`
 * while it is up.
 */
function cachedRuns(storm: Storm, facts: Facts, host: number, byMs: number): StormRun[] {
  const cached = storm.holdings.filter((holding) => holding.host === host).map((holding) => holding.run);
  const outages = facts.hosts[host]?.outages ?? [];
  for (const shelve of storm.shelves) {
    if (shelve.host !== host || shelve.atMs > byMs) continue;
    if (outages.some(({ fromMs, untilMs }) => shelve.atMs >= fromMs && shelve.atMs <= untilMs)) continue;
    cached.push(...(storm.images[shelve.image]?.runs ?? []));
  }
  return cached;
}

function isCovered(run: StormRun, by: readonly StormRun[]): boolean {
  const end = run.firstChunk + run.chunkCount;
  let chunk = run.firstChunk;
  for (const { firstChunk, chunkCount } of by
    .filter((cached) => cached.pack === run.pack)
    .toSorted((a, b) => a.firstChunk - b.firstChunk)) {
    if (firstChunk > chunk) break;
    chunk = Math.max(chunk, firstChunk + chunkCount);
  }
  return chunk >= end;
}
