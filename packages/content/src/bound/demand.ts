import { addPackSets, minusPackSets } from '../chunk-set.ts';
import { addPackRun, bytesOf, commonPackSets, packSetsOf } from './pack-sets.ts';
import type { PackSets } from './pack-sets.ts';
import type { Workload } from './workload.ts';

/** The chunks that one unshelve needs. */
export interface Demand {
  /** Index in `workload.unshelves`. */
  readonly unshelve: number;
  readonly host: number;
  readonly atMs: number;
  /** The chunks of the image that the host does not have when the unshelve arrives. */
  readonly missing: PackSets;
  /** The subset of `missing` that no earlier unshelve on this host has requested. */
  readonly fresh: PackSets;
  /**
   * The subset of `missing` that the origin must send, because no host has it at that time and no earlier unshelve has
   * requested it.
   */
  readonly unique: PackSets;
}

/** Returns the demand of each unshelve in arrival order, skipping unshelves whose host is down. */
export function demandOf(workload: Workload): Demand[] {
  const images = workload.images.map((image) => packSetsOf(image.runs, workload.packs));
  const cached = holdingsOf(workload);
  const cachedAnywhere: PackSets = new Map();
  for (const sets of cached) addPackSets(cachedAnywhere, sets);
  const requested: PackSets[] = workload.hosts.map(() => new Map());
  const requestedAnywhere: PackSets = new Map();
  const shelves = workload.shelves.toSorted((a, b) => a.atMs - b.atMs);
  const arrivals = [...workload.unshelves.entries()].toSorted(([, a], [, b]) => a.atMs - b.atMs);

  const demands: Demand[] = [];
  let shelved = 0;
  for (const [unshelve, { host, image, atMs }] of arrivals) {
    for (; shelved < shelves.length; shelved += 1) {
      const shelve = shelves[shelved] as (typeof shelves)[number];
      if (shelve.atMs > atMs) break;
      addPackSets(cached[shelve.host] ?? new Map(), images[shelve.image] ?? new Map());
      addPackSets(cachedAnywhere, images[shelve.image] ?? new Map());
    }
    if (isDead(workload, host, atMs)) continue;
    const missing = minusPackSets(images[image] ?? new Map(), cached[host] ?? new Map());
    const fresh = minusPackSets(missing, requested[host] ?? new Map());
    const unique = minusPackSets(minusPackSets(fresh, cachedAnywhere), requestedAnywhere);
    addPackSets(requested[host] ?? new Map(), fresh);
    addPackSets(requestedAnywhere, unique);
    demands.push({ unshelve, host, atMs, missing, fresh, unique });
  }
  return demands;
}

/** Returns the chunks that each host has at the start. A host that is down for the entire run counts as empty. */
export function holdingsOf(workload: Workload): PackSets[] {
  const cached: PackSets[] = workload.hosts.map(() => new Map());
  const lost = lostHosts(workload);
  for (const { host, run } of workload.holdings)
    if (!lost.has(host)) addPackRun(cached[host] ?? new Map(), run, workload.packs);
  return cached;
}

/** Returns the hosts that are killed at the start and never restart. */
function lostHosts({ faults }: Workload): ReadonlySet<number> {
  const lost = new Set(faults.flatMap((fault) => (fault.kind === 'kill' && fault.atMs === 0 ? [fault.host] : [])));
  for (const fault of faults) if (fault.kind === 'restart') lost.delete(fault.host);
  return lost;
}

/** Whether the host is down at `atMs`, having been killed and not yet restarted. */
function isDead(workload: Workload, host: number, atMs: number): boolean {
  let last: { readonly kind: string; readonly atMs: number } | undefined;
  for (const fault of workload.faults) {
    if ((fault.kind !== 'kill' && fault.kind !== 'restart') || fault.host !== host || fault.atMs > atMs) continue;
    if (!last || fault.atMs >= last.atMs) last = fault;
  }
  return last?.kind === 'kill';
}

/**
 * Returns the origin's bandwidth in bytes per second, capped by the origin budget. Returns 0 if neither seeders nor
 * nodes can read from the origin.
 */
export function originRateOf({ origin }: Workload): number {
  if (origin.seeders === 0 && !origin.isReadable) return 0;
  return Math.min(origin.bytesPerSecond, origin.budgetBytesPerSecond);
}

/**
 * Returns a fair-share duration for each unshelve, in milliseconds from its arrival. The duration is 0 if no chunks are
 * missing or the host is down.
 *
 * The result is the longer of the transfer times on two links. The host's downlink carries each chunk once, on behalf
 * of the first unshelve that requested it, and is shared equally among all unshelves in progress. The origin's link
 * carries the chunks that no host had, in request order, and is shared equally among unshelves that arrive together. An
 * unshelve finishes when all of its missing chunks have arrived, including those requested by earlier unshelves.
 *
 * For a single unshelve this is a lower bound. For several it is only a reference value, because serving one unshelve
 * first makes it faster and another slower. Uplinks, zones and sole holders of data are ignored.
 */
export function ownBounds(workload: Workload, demands: readonly Demand[]): number[] {
  const ownMs = workload.unshelves.map(() => 0);
  const raise = (demand: Demand, doneMs: number): void => {
    ownMs[demand.unshelve] = Math.max(ownMs[demand.unshelve] ?? 0, doneMs - demand.atMs);
  };
  for (const [host, { downBytesPerSecond }] of workload.hosts.entries()) {
    const jobs = demands.filter((demand) => demand.host === host);
    waitForAll(
      jobs,
      ({ fresh }) => fresh,
      (queue) => sharedLink(queue, downBytesPerSecond),
      raise,
    );
  }
  waitForAll(
    demands,
    ({ unique }) => unique,
    (queue) => firstComeLink(queue, originRateOf(workload)),
    raise,
  );
  return ownMs;
}

/**
 * Simulates sending each demand's newly requested chunks over a link. Calls `raise` with the arrival time of each group
 * of chunks that a demand is missing. The maximum of these times is when the demand is complete.
 */
function waitForAll(
  demands: readonly Demand[],
  requestsOf: (demand: Demand) => PackSets,
  link: (queue: { readonly atMs: number; readonly bytes: number }[]) => LinkTimes,
  raise: (demand: Demand, doneMs: number) => void,
): void {
  const queue = demands.map((demand) => ({
    atMs: demand.atMs,
    chunks: requestsOf(demand),
    bytes: bytesOf(requestsOf(demand)),
  }));
  const times = link(queue);
  const requestedFor = new Map<number, number[]>();
  for (const [job, { chunks }] of queue.entries()) {
    for (const pack of chunks.keys()) requestedFor.set(pack, [...(requestedFor.get(pack) ?? []), job]);
    const demand = demands[job] as Demand;
    const suppliers = new Set([...demand.missing.keys()].flatMap((pack) => requestedFor.get(pack) ?? []));
    for (const supplier of suppliers) {
      const bytes = bytesOf(commonPackSets(demand.missing, queue[supplier]?.chunks ?? new Map()));
      if (bytes > 0) raise(demand, times(supplier, bytes));
    }
  }
}

export interface LinkJob {
  readonly atMs: number;
  readonly bytes: number;
}

/** Returns the time at which the first `bytes` of a job have arrived, or Infinity if the job is smaller than that. */
export type LinkTimes = (job: number, bytes: number) => number;

interface Progress {
  readonly ms: number;
  readonly bytes: number;
}

/** Models a link whose bandwidth is shared equally among all active jobs. `jobs` must be sorted by `atMs`. */
export function sharedLink(jobs: readonly LinkJob[], bytesPerSecond: number): LinkTimes {
  if (bytesPerSecond === Infinity) return (job) => jobs[job]?.atMs ?? Infinity;
  const bytesPerMs = bytesPerSecond / 1000;
  const curves: Progress[][] = jobs.map(({ atMs }) => [{ ms: atMs, bytes: 0 }]);
  const done = (job: number): number => curves[job]?.at(-1)?.bytes ?? 0;
  let active: number[] = [];
  let nowMs = 0;
  let arrived = 0;
  while (bytesPerMs > 0 && (active.length > 0 || arrived < jobs.length)) {
    const nextMs = jobs[arrived]?.atMs ?? Infinity;
    const least = Math.min(...active.map((job) => (jobs[job]?.bytes ?? 0) - done(job)));
    const lastMs = active.length === 0 ? Infinity : nowMs + (least * active.length) / bytesPerMs;
    const endMs = Math.min(nextMs, lastMs);
    for (const job of active) {
      const { bytes } = jobs[job] as LinkJob;
      const share = ((endMs - nowMs) * bytesPerMs) / active.length;
      // Set the finishing job to its exact size, because a rounding error would cost another iteration.
      const isLast = endMs === lastMs && bytes - done(job) <= least;
      curves[job]?.push({ ms: endMs, bytes: isLast ? bytes : Math.min(bytes, done(job) + share) });
    }
    nowMs = endMs;
    for (; jobs[arrived]?.atMs === nowMs; arrived += 1) active.push(arrived);
    active = active.filter((job) => done(job) < (jobs[job]?.bytes ?? 0));
  }
  return (job, bytes) => timeOn(curves[job] ?? [], bytes);
}

/** Models a link that serves jobs one at a time in `atMs` order. Jobs that arrive at the same time share the link. */
export function firstComeLink(jobs: readonly LinkJob[], bytesPerSecond: number): LinkTimes {
  const times: { readonly of: LinkTimes; readonly index: number }[] = [];
  let freeMs = 0;
  while (times.length < jobs.length) {
    const first = times.length;
    const atMs = jobs[first]?.atMs ?? 0;
    const startMs = Math.max(freeMs, atMs);
    let end = first;
    while (jobs[end]?.atMs === atMs) end += 1;
    const batch = jobs.slice(first, end).map(({ bytes }) => ({ atMs: startMs, bytes }));
    const of = sharedLink(batch, bytesPerSecond);
    batch.forEach((_, index) => times.push({ of, index }));
    freeMs = Math.max(startMs, ...batch.map(({ bytes }, index) => of(index, bytes)));
  }
  return (job, bytes) => times[job]?.of(times[job].index, bytes) ?? Infinity;
}

function timeOn(curve: readonly Progress[], bytes: number): number {
  const above = curve.findIndex((point) => point.bytes >= bytes);
  const end = curve[above];
  const begin = curve[above - 1];
  if (!end) return Infinity;
  if (!begin || end.bytes === begin.bytes) return end.ms;
  return begin.ms + ((end.ms - begin.ms) * (bytes - begin.bytes)) / (end.bytes - begin.bytes);
}
