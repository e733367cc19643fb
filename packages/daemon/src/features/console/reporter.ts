/** Reports this host to the tracker: at most once a second, and only if something has changed. */
import type { DayTotals } from '@quarry/download/records';
import type { Clock, Logger } from '@quarry/runtime';
import type { Member, TrackerClient } from '@quarry/tracker';
import type { DownloadMeter } from './download-meter.ts';
import { MAX_TRANSFERS, MAX_WARNINGS, reportChannel } from './report-messages.ts';
import type { HostReport } from './report-messages.ts';

export interface ReporterDeps {
  readonly clock: Clock;
  readonly client: TrackerClient;
  readonly meter: DownloadMeter;
  readonly days: () => readonly DayTotals[];
  readonly state: () => Pick<HostReport, 'stats' | 'linkBytesPerSecond' | 'warnings' | 'transfers'>;
  readonly ended: () => HostReport['ended'];
  /** Grows when `ended` changes. */
  readonly endedCount: () => number;
  readonly logger: Logger;
  /** Gets the totals of a trusted tracker's own host, and is called without them when that tracker is lost. */
  readonly onTracker: (host: Member, days?: readonly DayTotals[]) => void;
  /** Gets each report, whoever the tracker is. */
  readonly onReport: (report: HostReport) => void;
}

const SECOND_MS = 1000;
/** A timer that fires this much too early still counts for its second, so no second gets two reports. */
const EARLY_TIMER_MS = 100;
/** A host counts as busy for this time after a download. */
const RECENT_DOWNLOAD_MS = 2000;
/** An idle host looks at its state less often. */
const IDLE_SECONDS = 5;

/** The values of the last check. A report is sent only if they change. */
interface Seen {
  readonly stateJson: string;
  readonly days: readonly DayTotals[];
  readonly endedCount: number;
}

/** Call it before the client starts. Returns the function that stops it. */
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
    onNotice({ days }) {
      const tracker = client.current();
      trackerHost = tracker?.isTrusted ? client.members().get(tracker.peer) : undefined;
      if (trackerHost) deps.onTracker(trackerHost, days);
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
    const { warnings, transfers, ...stats } = deps.state();
    const state = {
      ...stats,
      warnings: warnings.slice(0, MAX_WARNINGS),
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
      deps.logger.debug('cannot report this host to the tracker', { error }); // as when no file can be opened
    }
  };
  const wait = (): void => {
    // At whole seconds, together with the other samples: each wake-up costs an idle host CPU time.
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

/** `rssBytes` and `idleMs` always change, so they alone cause no report. */
function withoutDrift(name: string, value: unknown): unknown {
  return name === 'rssBytes' || name === 'idleMs' ? 0 : value;
}

/** The cause of a failure is an error message, which may name the image. */
function withoutNames({ progress, ...report }: HostReport): HostReport {
  const cause = progress?.failed === 0 ? progress.cause : '';
  return { ...report, progress: progress && { ...progress, cause }, warnings: [], transfers: [], ended: [] };
}
