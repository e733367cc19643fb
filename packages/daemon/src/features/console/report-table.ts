/**
 * Stores the latest report from each host, and the hosts' combined traffic. Each host is the source of its own totals,
 * so a new tracker can rebuild the cluster totals immediately.
 */
import type { OriginTraffic } from '@quarry/summaries';
import { dayOf, daySchema, WEEK_DAYS } from '@quarry/download/history';
import type { DayTotals } from '@quarry/download/history';
import type { Clock } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { HostReport, Progress, Reporter, SavedHost, Traffic } from './report-messages.ts';

export interface KnownHost extends SavedHost {
  /** Undefined if the host has disconnected, or has not reported yet. */
  readonly report?: HostReport | undefined;
  readonly ended?: HostReport['ended'] | undefined;
  /** `endedMs` is a `Clock.now` timestamp. */
  readonly progress?: (Progress & { readonly endedMs: number }) | undefined;
}

export interface ReportTable {
  handle(host: Reporter, report: HostReport): void;
  /**
   * Records that a host has connected or disconnected. `days` is passed only for the tracker's own host, and replaces
   * its daily totals.
   */
  note(host: Reporter, days?: readonly DayTotals[]): void;
  /** Stores the totals that another seeder has of a host that is not connected, unless this table has later ones. */
  adopt(host: SavedHost): void;
  find(peer: string): KnownHost | undefined;
  hosts(): readonly KnownHost[];
  saved(): readonly SavedHost[];
  /** Discards the traffic recorded so far. */
  restartTraffic(): void;
  /**
   * Returns the traffic series. The series ends `agoMs` in the past, so that all hosts have had time to report its last
   * sample.
   */
  traffic(): Pick<OriginTraffic, 'everyMs' | 'sentBytes' | 'deliveredBytes'> & { readonly agoMs: number };
}

const EVERY_MS = 1000;
const SAMPLES = 900;
/** Once the table exceeds this size, hosts are dropped from it when they disconnect. */
const MAX_HOSTS = 4096;
/** Reported traffic above 100 Gbit/s per host, averaged over `BURST_MS`, is implausible and is ignored. */
const MAX_BYTES_PER_MS = 12.5e6;
const BURST_MS = 60_000;
const MAX_DAY_BYTES = MAX_BYTES_PER_MS * 86_400_000;

export function createReportTable(clock: Clock, saved: readonly SavedHost[]): ReportTable {
  const hosts = new Map<string, KnownHost & { readonly spentUntilMs?: number }>(saved.map((one) => [one.peer, one]));
  const samples = new Map<number, { sentBytes: number; deliveredBytes: number }>();
  let sinceMs = clock.now();
  const addTraffic = ({ ms, sentBytes, deliveredBytes }: Traffic): void => {
    const toMs = clock.now();
    const fromMs = Math.min(toMs - 1, Math.max(toMs - ms, toMs - SAMPLES * EVERY_MS, sinceMs));
    for (let at = Math.floor(fromMs / EVERY_MS); at * EVERY_MS < toMs; at += 1) {
      const part = (Math.min(toMs, (at + 1) * EVERY_MS) - Math.max(fromMs, at * EVERY_MS)) / (toMs - fromMs);
      const sample = samples.get(at) ?? { sentBytes: 0, deliveredBytes: 0 };
      sample.sentBytes += part * sentBytes;
      sample.deliveredBytes += part * deliveredBytes;
      samples.set(at, sample);
    }
    if (samples.size > 2 * SAMPLES)
      for (const at of samples.keys()) if (at < toMs / EVERY_MS - SAMPLES - 2) samples.delete(at);
  };
  const current = (): KnownHost[] => {
    for (const { peer, report, seenAtMs } of hosts.values())
      if (!report && clock.wallMs() - seenAtMs > WEEK_DAYS * 86_400_000) hosts.delete(peer);
    return [...hosts.values()];
  };
  return {
    handle({ peer, host, zone, role }, report) {
      const known = hosts.get(peer);
      const nowMs = clock.now();
      const seenAtMs = clock.wallMs();
      const spentUntilMs = Math.max(known?.spentUntilMs ?? -Infinity, nowMs - BURST_MS);
      const costMs =
        report.traffic.reduce((sum, one) => sum + one.sentBytes + one.deliveredBytes, 0) / MAX_BYTES_PER_MS;
      const isPlausible = costMs <= nowMs - spentUntilMs;
      if (isPlausible) report.traffic.forEach(addTraffic);
      const today = dayOf(seenAtMs);
      const days = new Map([...(known?.days ?? []), ...report.days.filter(isPossible)].map((one) => [one.day, one]));
      hosts.set(peer, {
        peer,
        host,
        zone,
        role,
        seenAtMs,
        report,
        spentUntilMs: spentUntilMs + (isPlausible ? costMs : 0),
        // A host in another time zone can be one day ahead.
        days: [...days.values()].filter(({ day }) => day > today - WEEK_DAYS && day <= today + 1),
        ended: report.ended.length > 0 ? report.ended : known?.ended,
        // A restarted host reports no progress. Keep its earlier progress, because it did take part in the storm.
        progress: report.progress ? { ...report.progress, endedMs: nowMs - report.progress.idleMs } : known?.progress,
      });
    },
    note({ peer, host, zone, role }, days = hosts.get(peer)?.days ?? []) {
      if (hosts.size > MAX_HOSTS) return void hosts.delete(peer);
      const known = hosts.get(peer);
      const progress = known?.progress && interrupted(known.progress);
      const left = { report: undefined, progress, seenAtMs: clock.wallMs() };
      hosts.set(peer, { ...known, peer, host, zone, role, days, ...left });
    },
    adopt(host) {
      const known = hosts.get(host.peer);
      if (known ? known.seenAtMs <= host.seenAtMs : hosts.size < MAX_HOSTS) hosts.set(host.peer, host);
    },
    find: (peer) => hosts.get(peer),
    hosts: current,
    saved: () =>
      current().map(({ peer, host, zone, role, days, seenAtMs }) => ({ peer, host, zone, role, days, seenAtMs })),
    restartTraffic() {
      samples.clear();
      sinceMs = clock.now();
    },
    traffic() {
      const end = Math.floor(clock.now() / EVERY_MS) - 1;
      const length = Math.max(0, Math.min(SAMPLES, end - Math.floor(sinceMs / EVERY_MS)));
      const series = (name: 'sentBytes' | 'deliveredBytes'): number[] =>
        Array.from({ length }, (_, index) => Math.round(samples.get(end - length + index)?.[name] ?? 0));
      const agoMs = clock.now() - end * EVERY_MS;
      return { everyMs: EVERY_MS, sentBytes: series('sentBytes'), deliveredBytes: series('deliveredBytes'), agoMs };
    },
  };
}

function isPossible({ sentBytes, requestedBytes = 0, bytesBySource }: DayTotals): boolean {
  return Math.max(sentBytes, requestedBytes, ...Object.values(bytesBySource)) <= MAX_DAY_BYTES;
}

/** Marks a host's running downloads as failed. If they are in fact continuing, the host's next report corrects this. */
function interrupted<T extends Progress>(progress: T): T {
  const { running, failed } = progress;
  if (running === 0) return progress;
  return {
    ...progress,
    running: 0,
    waiting: 0,
    failed: failed + running,
    etaMs: null,
    cause: 'the host stopped responding',
    bottleneck: 'other',
  };
}

/** @throws if the text is not the serialized result of `ReportTable.saved` */
export const parseSavedHosts: (text: string) => readonly SavedHost[] = fromJson(
  v.array(
    v.looseObject({
      peer: v.string(),
      host: v.string(),
      zone: v.string(),
      role: v.picklist(['node', 'seeder']),
      days: v.array(daySchema),
      seenAtMs: v.number(),
    }),
  ),
);
