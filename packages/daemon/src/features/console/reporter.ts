/** Sends this host's status to the tracker, at most once per second and only when something has changed. */
import type { DayTotals } from '@quarry/download/history';
import type { Clock, Logger } from '@quarry/runtime';
import type { Member, TrackerClient } from '@quarry/tracker';
import type { DownloadMeter } from './download-meter.ts';
import { MAX_TRANSFERS, reportChannel } from './report-messages.ts';
import type { HostReport, SavedHost } from './report-messages.ts';

export interface ReporterDeps {
  readonly clock: Clock;
  readonly client: TrackerClient;
  readonly meter: DownloadMeter;
  readonly days: () => readonly DayTotals[];
  readonly state: () => Pick<HostReport, 'stats' | 'linkBytesPerSecond' | 'transfers'>;
  readonly ended: () => HostReport['ended'];
  /** A counter that increases whenever `ended` changes. */
  readonly endedCount: () => number;
  readonly logger: Logger;
  /**
   * Called with the daily totals of the tracker's host, if the tracker is trusted. Called without `days` when that
   * tracker disconnects.
   */
  readonly onTracker: (host: Member, days?: readonly DayTotals[]) => void;
  /** Called with the totals of hosts that are not connected, if the tracker is trusted. */
  readonly onDeparted: (hosts: readonly SavedHost[]) => void;
  /** Receives every report, regardless of which host is the tracker. */
  readonly onReport: (report: HostReport) => void;
}

const SECOND_MS = 1000;
/**
 * Tolerance for a timer that fires early. Without it, the timer would be rescheduled for the same second and send a
 * second report.
 */
const EARLY_TIMER_MS = 100;
/** A host is considered busy for this long after a download. */
const RECENT_DOWNLOAD_MS = 2000;
/** An idle host checks its state only at this interval. */
const IDLE_SECONDS = 5;

/** The values seen at the previous check. A report is sent only when they change. */
interface Seen {
  readonly stateJson: string;
  readonly days: readonly DayTotals[];
  readonly endedCount: number;
}

/** Starts reporting and returns a function that stops it. Must be called before the tracker client starts. */
export function startReporter(deps: ReporterDeps): () => void {
  const { clock, client, meter } = deps;
  let lastSeen: Seen | undefined;
  let idleSeconds = 0;
  let cancel = (): void => {};
  let trackerHost: Member | undefined;
  const send = client.open(reportChannel, {
    onConnect() {
      lastSeen = undefined;
      trackerHost = undefined;
    },
    onNotice({ days, departed }) {
      const tracker = client.current();
      trackerHost = tracker?.isTrusted ? client.members().get(tracker.peer) : undefined;
      if (!trackerHost) return;
      deps.onTracker(trackerHost, days);
      deps.onDeparted(departed);
    },
    onDisconnect: () => trackerHost && deps.onTracker(trackerHost),
  });
  const report = (): void => {
    const traffic = meter.sample();
    const progress = meter.progress();
    const days = deps.days();
    const hasNewTotals = days !== lastSeen?.days;
    const hasRecentDownload = progress !== undefined && progress.idleMs <= RECENT_DOWNLOAD_MS;
    const isBusy = traffic.length > 0 || hasNewTotals || hasRecentDownload;
    idleSeconds = isBusy ? 0 : idleSeconds + 1;
    if (idleSeconds > IDLE_SECONDS && idleSeconds % IDLE_SECONDS !== 0) return;
    const { transfers, ...stats } = deps.state();
    const state = {
      ...stats,
      transfers: transfers.slice(0, MAX_TRANSFERS),
    };
    const before = lastSeen;
    lastSeen = { stateJson: JSON.stringify([state, progress], withoutDrift), days, endedCount: deps.endedCount() };
    const hasNewState = lastSeen.stateJson !== before?.stateJson;
    const hasNewEnded = lastSeen.endedCount !== before?.endedCount;
    if (!hasNewTotals && !hasNewState && !hasNewEnded && traffic.length === 0) return;
    const all: HostReport = {
      ...state,
      traffic,
      progress,
      days: days.filter((day) => !before?.days.includes(day)),
      ended: hasNewEnded ? deps.ended() : [],
    };
    deps.onReport(all);
    const tracker = client.current();
    if (tracker?.peer !== client.self) send(tracker?.isTrusted ? all : withoutNames(all));
  };
  const tryReport = (): void => {
    try {
      report();
    } catch (error) {
      deps.logger.debug('cannot send the host report to the tracker', { error }); // e.g. out of file descriptors
    }
  };
  const wait = (): void => {
    // Align to whole seconds, like the other samplers, because every extra wake-up costs CPU time on an idle host.
    const dueMs = (Math.floor((clock.now() + EARLY_TIMER_MS) / SECOND_MS) + 1) * SECOND_MS;
    cancel = clock.after(dueMs - clock.now(), () => {
      wait();
      tryReport();
    });
  };
  wait();
  return () => {
    cancel();
    tryReport();
  };
}

/** `rssBytes` and `idleMs` change constantly, so they are ignored when deciding whether to send a report. */
function withoutDrift(name: string, value: unknown): unknown {
  return name === 'rssBytes' || name === 'idleMs' ? 0 : value;
}

/** Removes everything that could identify an image, including the cause of a failure, which is an error message. */
function withoutNames({ progress, ...report }: HostReport): HostReport {
  const cause = progress?.failed === 0 ? progress.cause : '';
  return { ...report, progress: progress && { ...progress, cause }, transfers: [], ended: [] };
}
