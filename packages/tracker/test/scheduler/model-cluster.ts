/** A coarse model of hosts driven by a scheduler. Streams share links equally, and messages take one time step. */
import type { PackId, PeerId } from '@quarry/content';
import { StreamTable } from '../../src/scheduler/stream-table.ts';
import { createScheduler } from '../../src/scheduler/scheduler.ts';
import type { Scheduler } from '../../src/scheduler/scheduler-port.ts';
import { REPORT_MS, WHOLE_SHARE } from '../../src/segments/segment-messages.ts';
import type { Assignment, SegmentId, SegmentNotice, SegmentUpdate } from '../../src/segments/segment-messages.ts';

export const MIB: number = 2 ** 20;
export const GBIT = 125e6;
export const emptyUpdate: SegmentUpdate = { ended: [], holdings: [], needs: [], progress: [] };
const STEP_MS = 25;
const PER_PACK = 16;

/** The model numbers segments consecutively across all packs. */
export const range = (count: number, first = 0): number[] => Array.from({ length: count }, (_, at) => first + at);
const idOf = (n: number): SegmentId => ({ pack: `${Math.floor(n / PER_PACK)}` as PackId, segment: n % PER_PACK });
const numberOf = ({ pack, segment }: SegmentId): number => Number(pack) * PER_PACK + segment;
const byPack = (numbers: Iterable<number>): [PackId, number[]][] =>
  Array.from(
    Map.groupBy([...numbers].map(idOf), ({ pack }) => pack),
    ([pack, ids]) => [pack, ids.map(({ segment }) => segment)],
  );

export interface HostOptions {
  readonly isSeeder?: boolean;
  readonly zone?: string;
  readonly has?: readonly number[];
  readonly needs?: readonly number[];
  readonly hasOrigin?: boolean;
  readonly isBackground?: boolean;
  /** Link speeds in bytes per second. */
  up?: number;
  down?: number;
  /** A frozen host transfers no data and handles no messages. */
  readonly isFrozen?: (nowMs: number) => boolean;
  /** Rewrites the host's reports, to simulate a malicious host. */
  readonly falsify?: (update: SegmentUpdate) => SegmentUpdate;
}

export interface ModelHost extends HostOptions {
  readonly peer: PeerId;
  readonly bytes: Map<number, number>;
  readonly missing: Set<number>;
  readonly streams: Map<number, Assignment>;
  readonly inbox: SegmentNotice[];
  readonly finished: number[];
  sentBytes: number;
  doneAtMs: number;
  spreadAtMs: number;
  reportAtMs: number;
}

export class ModelCluster {
  table: StreamTable = new StreamTable();
  scheduler: Scheduler = createScheduler(this.table);
  readonly hosts: Map<PeerId, ModelHost> = new Map();
  readonly origin: { up: number; sentBytes: number } = { up: GBIT, sentBytes: 0 };
  readonly everSuspended: Set<PeerId> = new Set();
  nowMs = 0;
  assignments = 0;
  readonly segmentBytes: number;
  readonly #link: number;

  constructor(segmentBytes: number = 16 * MIB, link: number = GBIT) {
    [this.segmentBytes, this.#link] = [segmentBytes, link];
  }

  add(options: HostOptions): ModelHost {
    const host: ModelHost = {
      ...options,
      peer: `host-${this.hosts.size}-${this.nowMs}` as PeerId,
      bytes: new Map(options.has?.map((n) => [n, this.segmentBytes])),
      missing: new Set(options.needs),
      streams: new Map(),
      inbox: [],
      finished: [],
      sentBytes: 0,
      doneAtMs: Infinity,
      spreadAtMs: -Infinity,
      reportAtMs: this.nowMs + REPORT_MS,
    };
    this.hosts.set(host.peer, host);
    this.connect(host);
    return host;
  }

  addMany(count: number, options: (index: number) => HostOptions): ModelHost[] {
    return range(count).map((index) => this.add(options(index)));
  }

  remove({ peer }: ModelHost): void {
    this.hosts.delete(peer);
    this.scheduler.leave(peer, this.nowMs);
  }

  replaceTracker(): void {
    this.table = new StreamTable();
    this.scheduler = createScheduler(this.table);
  }

  connect(host: ModelHost): void {
    const { peer, zone = '', isSeeder = false, hasOrigin = false, isBackground } = host;
    const { segmentBytes } = this;
    this.scheduler.join({ peer, zone, isSeeder }, this.nowMs);
    const whole = host.bytes.keys().filter((n) => host.bytes.get(n) === segmentBytes);
    this.#send(host, {
      holdings: byPack(whole).map(([pack, segments]) => ({ pack, whole: segments, partial: [] })),
      needs: byPack(host.missing).map(([pack, segments]) => {
        const shares = segments.map(() => WHOLE_SHARE);
        return { pack, segments, segmentBytes, hasOrigin, isBackground, urgent: [], shares };
      }),
      progress: this.#progress(host),
    });
  }

  /** Runs until the hosts have everything they need, or for at most `maxMs`. Returns the elapsed time. */
  run(hosts: readonly ModelHost[], maxMs = 300_000): number {
    const beganAtMs = this.nowMs;
    while (this.nowMs - beganAtMs < maxMs && hosts.some(({ missing }) => missing.size > 0)) this.#step();
    return this.nowMs - beganAtMs;
  }

  #step(): void {
    for (const [peer, notice] of this.scheduler.decide(this.nowMs, { isSettling: false }))
      this.hosts.get(peer)?.inbox.push(notice);
    if (this.nowMs % REPORT_MS === 0)
      for (const { peer } of this.scheduler.stats().suspended) this.everSuspended.add(peer);
    this.nowMs += STEP_MS;
    const running = [...this.hosts.values()].filter((host) => host.isFrozen?.(this.nowMs) !== true);
    for (const host of running) for (const notice of host.inbox.splice(0)) this.#handle(host, notice);
    const streams = running.flatMap((host) => [...host.streams].map(([n, assignment]) => ({ host, n, assignment })));
    const bySource = Map.groupBy(streams, ({ assignment }) => assignment.source);
    const readers = new Map(running.map((host) => [host, host.streams.size]));
    for (const { host, n, assignment } of streams) {
      const source = assignment.source === undefined ? undefined : this.hosts.get(assignment.source);
      const link = assignment.source === undefined ? this.origin : source;
      const before = host.bytes.get(n) ?? 0;
      const there = source ? (source.bytes.get(n) ?? 0) : this.segmentBytes;
      if (link === undefined) this.#end(host, n, 'failed');
      if (link === undefined || source?.isFrozen?.(this.nowMs) === true) continue;
      const up = (link.up ?? this.#link) / (bySource.get(assignment.source)?.length ?? 1);
      const rate = Math.min(up, (host.down ?? this.#link) / (readers.get(host) ?? 1));
      const after = Math.max(before, Math.min(there, before + (rate * STEP_MS) / 1000));
      host.bytes.set(n, after);
      link.sentBytes += after - before;
      if (after === this.segmentBytes) this.#end(host, n, 'whole');
    }
    for (const host of running.filter(({ reportAtMs }) => reportAtMs <= this.nowMs)) {
      host.reportAtMs = this.nowMs + REPORT_MS;
      if (host.streams.size > 0) this.#send(host, { progress: this.#progress(host) });
    }
  }

  #handle(host: ModelHost, { cancelled, assigned, isSpreading }: SegmentNotice): void {
    for (const id of cancelled) host.streams.delete(numberOf(id));
    for (const assignment of assigned) host.streams.set(numberOf(assignment), assignment);
    this.assignments += assigned.length;
    if (isSpreading) host.spreadAtMs = this.nowMs;
  }

  #end(host: ModelHost, n: number, outcome: 'whole' | 'failed'): void {
    const source = host.streams.get(n)?.source;
    host.streams.delete(n);
    if (outcome === 'whole' && host.missing.delete(n)) host.finished.push(n);
    if (host.missing.size === 0) host.doneAtMs = Math.min(host.doneAtMs, this.nowMs);
    this.#send(host, { ended: [{ ...idOf(n), source, outcome }] });
  }

  #progress({ streams, bytes }: ModelHost): SegmentUpdate['progress'] {
    const permille = (n: number): number => Math.floor((1000 * (bytes.get(n) ?? 0)) / this.segmentBytes);
    return Array.from(streams, ([n, assignment]) => ({ ...assignment, permille: permille(n) }));
  }

  #send(host: ModelHost, lists: Partial<SegmentUpdate>): void {
    const update = { ...emptyUpdate, ...lists };
    this.scheduler.update(host.peer, host.falsify?.(update) ?? update, this.nowMs);
  }
}
