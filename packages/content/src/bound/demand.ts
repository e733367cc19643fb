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
  /** The part of `missing` that no earlier unshelve of this host requested. */
  readonly fresh: PackSets;
  /**
   * The part of `missing` that the origin must send: no host has it at that time, and no earlier unshelve requested it.
   */
  readonly unique: PackSets;
}

/** The demand of all unshelves whose host is alive, in the order of their arrival. */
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

/** For each host, what it has at the start. A host that is dead all the time has nothing. */
export function holdingsOf(workload: Workload): PackSets[] {
  const cached: PackSets[] = workload.hosts.map(() => new Map());
  const lost = lostHosts(workload);
  for (const { host, run } of workload.holdings)
    if (!lost.has(host)) addPackRun(cached[host] ?? new Map(), run, workload.packs);
  return cached;
}

/** The hosts that die at the start and never restart. */
function lostHosts({ faults }: Workload): ReadonlySet<number> {
  const lost = new Set(faults.flatMap((fault) => (fault.kind === 'kill' && fault.atMs === 0 ? [fault.host] : [])));
  for (const fault of faults) if (fault.kind === 'restart') lost.delete(fault.host);
  return lost;
}

/** Whether the host was killed and has not restarted. */
function isDead(workload: Workload, host: number, atMs: number): boolean {
  let last: { readonly kind: string; readonly atMs: number } | undefined;
  for (const fault of workload.faults) {
    if ((fault.kind !== 'kill' && fault.kind !== 'restart') || fault.host !== host || fault.atMs > atMs) continue;
    if (!last || fault.atMs >= last.atMs) last = fault;
  }
  return last?.kind === 'kill';
}

/** The rate of the origin's link in bytes per second, limited by the budget. 0 if nothing can be read from it. */
export function originRateOf({ origin }: Workload): number {
  if (origin.seeders === 0 && !origin.isReadable) return 0;
  return Math.min(origin.bytesPerSecond, origin.budgetBytesPerSecond);
}

/**
 * For each unshelve, a fair duration from its arrival in milliseconds. 0 if nothing is missing, or if the host is dead.
 *
 * The result is the longer time on two links. The downlink of the host carries each chunk once, for the unshelve that
 * requested it first, and is shared evenly by all open unshelves. The link of the origin carries what no host had, in
 * the order of the requests, and is shared evenly by those that arrive together. An unshelve ends when all its missing
 * chunks have arrived, including those that earlier ones requested.
 *
 * For a single unshelve this is a lower bound. With several it is only a comparison, because an unshelve that is served
 * early is faster, and another one slower. Uplinks, zones and holders are ignored.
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

/** Sends the new requests of each demand over a link, and reports when all its missing chunks have arrived. */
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

/** Time at which the first `bytes` of a job have arrived. Infinity if the job has fewer bytes. */
export type LinkTimes = (job: number, bytes: number) => number;

interface Progress {
  readonly ms: number;
  readonly bytes: number;
}

/** A link that is shared evenly by all open jobs. `jobs` must be ordered by `atMs`. */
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
      // Set the last job to exactly its size, because a rounding error would need another round.
      const isLast = endMs === lastMs && bytes - done(job) <= least;
      curves[job]?.push({ ms: endMs, bytes: isLast ? bytes : Math.min(bytes, done(job) + share) });
    }
    nowMs = endMs;
    for (; jobs[arrived]?.atMs === nowMs; arrived += 1) active.push(arrived);
    active = active.filter((job) => done(job) < (jobs[job]?.bytes ?? 0));
  }
  return (job, bytes) => timeOn(curves[job] ?? [], bytes);
}

/** A link that serves one job after the other, in the order of `atMs`. Jobs with the same time share it. */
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
