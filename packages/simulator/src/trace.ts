import type { Storm } from '@quarry/scenario';

/** The kinds of spans and marks. Each kind has its own lanes in the trace viewer, shown in this order. */
export const traceKinds = ['unshelve', 'receive', 'originRead', 'send', 'fault', 'decision'] as const;
export type TraceKind = (typeof traceKinds)[number];

/** Attributes that the trace viewer shows for a span or mark, in insertion order. */
export type TraceFacts = Readonly<Record<string, string | number | boolean>>;

/**
 * Receives simulation events. Times are in virtual milliseconds and never decrease. Each `place` appears as a process
 * in the trace viewer (see `tracePlaces`). The trace writer closes any spans that are still open at the end of the run,
 * and flags them as unfinished.
 */
export interface TraceSink {
  /** Starts a span, such as an unshelve, a transfer, an origin read or a fault. Returns a span ID to pass to `end`. */
  begin(atMs: number, place: number, kind: TraceKind, name: string, facts?: TraceFacts): number;
  /** Ends a span and adds attributes to it. Does nothing if the span has already ended. */
  end(atMs: number, span: number, facts?: TraceFacts): void;
  /** Records an instantaneous event, such as a kill, a download state change or a tracker failover. */
  mark(atMs: number, place: number, kind: TraceKind, name: string, facts?: TraceFacts): void;
}

/**
 * The processes in a trace: the hosts, the seeders, the Glance store, and one for cluster-wide faults such as
 * partitions and origin failures.
 */
export interface TracePlaces {
  readonly names: readonly string[];
  readonly seeder: (index: number) => number;
  readonly store: number;
  readonly storm: number;
}

export function tracePlaces(storm: Storm): TracePlaces {
  const { hosts, origin, zones } = storm;
  const hostNames = hosts.map((host) =>
    zones.length > 1 ? `${host.name} (${zones[host.zone]?.name ?? host.zone})` : host.name,
  );
  const seederNames = Array.from({ length: origin.seeders }, (_, index) => `seeder ${index}`);
  const store = hosts.length + origin.seeders;
  return {
    names: [...hostNames, ...seederNames, 'store', `storm ${storm.name}`],
    seeder: (index) => hosts.length + index,
    store,
    storm: store + 1,
  };
}

/** A trace sink that must be closed, which ends all open spans and terminates the JSON array. */
export interface TraceWriter extends TraceSink {
  close(atMs?: number): void;
}

interface Span {
  readonly beginNs: number;
  readonly place: number;
  readonly lane: number;
  readonly kind: TraceKind;
  readonly name: string;
  readonly facts: TraceFacts | undefined;
}

/** Spacing between the sort indexes of consecutive `traceKinds`, leaving a range for the lanes of each kind. */
const SORT_STEP = 10_000;

/**
 * Writes Chrome's Trace Event Format for chrome://tracing and ui.perfetto.dev: a JSON array of complete events ("X"),
 * instant events ("i") and metadata ("M"), with times in microseconds. Events on one thread must not overlap, so each
 * kind of span has several threads ("lanes") per process, and a span uses the first free one. Thread IDs are unique
 * across the file, because Perfetto sometimes confuses equal IDs, and treats a thread whose ID equals its process ID as
 * the main thread.
 *
 * Complete events are written when they end, so the file is ordered by end time and the viewers re-sort it. The output
 * is deterministic.
 */
export function createTraceWriter(places: readonly string[], write: (text: string) => void): TraceWriter {
  const threads = new Map<string, number>();
  const lanes = new Map<string, boolean[]>();
  const open = new Map<number, Span>();
  let nextThread = places.length + 1;
  let nextSpan = 1;
  let lastNs = 0;
  let isFirst = true;
  let isClosed = false;

  const put = (event: Readonly<Record<string, unknown>>): void => {
    write(`${isFirst ? '[\n' : ',\n'}${JSON.stringify(event)}`);
    isFirst = false;
  };
  const nsOf = (atMs: number): number => {
    const ns = Math.round(atMs * 1e6);
    lastNs = Math.max(lastNs, ns);
    return ns;
  };
  const threadOf = (place: number, kind: TraceKind, lane: number): number => {
    const key = `${place} ${kind} ${lane}`;
    const known = threads.get(key);
    if (known !== undefined) return known;
    const tid = nextThread++;
    threads.set(key, tid);
    const pid = place + 1;
    put({ name: 'thread_name', ph: 'M', pid, tid, args: { name: lane === 0 ? kind : `${kind} ${lane + 1}` } });
    const sort_index = traceKinds.indexOf(kind) * SORT_STEP + lane;
    put({ name: 'thread_sort_index', ph: 'M', pid, tid, args: { sort_index } });
    return tid;
  };
  const takeLane = (place: number, kind: TraceKind): number => {
    const key = `${place} ${kind}`;
    let taken = lanes.get(key);
    if (!taken) lanes.set(key, (taken = []));
    const free = taken.indexOf(false);
    const lane = free === -1 ? taken.length : free;
    taken[lane] = true;
    return lane;
  };
  const end = (endNs: number, id: number, facts: TraceFacts | undefined): void => {
    const span = open.get(id);
    if (span === undefined) return;
    open.delete(id);
    const { place, lane, kind, name, beginNs } = span;
    const taken = lanes.get(`${place} ${kind}`);
    if (taken) taken[lane] = false;
    const tid = threadOf(place, kind, lane);
    const ts = beginNs / 1000;
    const dur = (endNs - beginNs) / 1000;
    put({ name, cat: kind, ph: 'X', ts, dur, pid: place + 1, tid, args: { ...span.facts, ...facts } });
  };

  for (const [place, name] of places.entries()) {
    put({ name: 'process_name', ph: 'M', pid: place + 1, tid: 0, args: { name } });
    put({ name: 'process_sort_index', ph: 'M', pid: place + 1, tid: 0, args: { sort_index: place } });
  }
  return {
    begin(atMs, place, kind, name, facts) {
      const id = nextSpan++;
      open.set(id, { beginNs: nsOf(atMs), place, lane: takeLane(place, kind), kind, name, facts });
      return id;
    },
    end: (atMs, span, facts) => end(nsOf(atMs), span, facts),
    mark(atMs, place, kind, name, facts) {
      const tid = threadOf(place, kind, 0);
      const ts = nsOf(atMs) / 1000;
      put({ name, cat: kind, ph: 'i', s: 't', ts, pid: place + 1, tid, args: { ...facts } });
    },
    close(atMs) {
      if (isClosed) return;
      isClosed = true;
      const endNs = atMs === undefined ? lastNs : nsOf(atMs);
      for (const id of open.keys()) end(endNs, id, { isUnfinished: true });
      write(isFirst ? '[]\n' : '\n]\n');
    },
  };
}
