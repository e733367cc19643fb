/** The status reports that each host sends to the tracker. They are used only by the console. */
import type {
  BytesBySource,
  DownloadSummary,
  HostProgress,
  MemberStats,
  MemberSummary,
  RunningSummary,
} from '@quarry/summaries';
import { WEEK_DAYS } from '@quarry/download/history';
import type { DayTotals } from '@quarry/download/history';
import { pb } from '@quarry/network/messages';
import type { FieldType } from '@quarry/network/messages';
import { channelNumbers } from '@quarry/tracker';
import type { Channel } from '@quarry/tracker';
import { shortText } from '../../cluster/problem-messages.ts';

export const MAX_TRANSFERS = 20;
export const MAX_ENDED = 12;
export const MAX_DEPARTED = 16;
/** An unshelve storm is considered over when no host has downloaded anything for this long. */
export const STORM_GAP_MS = 60_000;

/** Bytes transferred during the last `ms` milliseconds. See `OriginTraffic`. */
export interface Traffic {
  readonly ms: number;
  readonly sentBytes: number;
  readonly deliveredBytes: number;
}

/** A host's downloads since it was last idle for `STORM_GAP_MS`. */
export interface Progress extends Omit<HostProgress, 'host' | 'zone' | 'downloads'>, Downloads {
  /** Time since the latest download finished. */
  readonly idleMs: number;
  readonly gapsMs: number;
}
type Downloads = Required<HostProgress['downloads']>;

type Stats = Omit<MemberStats, 'version' | 'atMs'>;
type Transfer = Omit<RunningSummary, 'node' | 'zone' | 'imageName'>;
type Ended = Omit<DownloadSummary, 'node' | 'zone' | 'imageName' | 'changes' | 'slowUnshelve' | 'bottleneck'>;

export type Reporter = Pick<MemberSummary, 'peer' | 'host' | 'zone' | 'role'>;

/** The per-host data that the tracker persists, because the host may never reconnect. */
export interface SavedHost extends Reporter {
  readonly days: readonly DayTotals[];
  /** When the host last reported or disconnected, in Unix milliseconds. */
  readonly seenAtMs: number;
}

export interface HostReport {
  readonly stats: Stats;
  /** The host's link speed, or 0 if unknown. */
  readonly linkBytesPerSecond: number;
  /** Traffic since the previous report. */
  readonly traffic: readonly Traffic[];
  /**
   * The daily totals that have changed. Each entry replaces the earlier totals for its day, so nothing is counted
   * twice.
   */
  readonly days: readonly DayTotals[];
  readonly progress: Progress | undefined;
  // Downloads can identify private images, so they are sent only to a trusted tracker.
  readonly transfers: readonly Transfer[];
  /** Finished downloads. Empty if unchanged since the previous report. */
  readonly ended: readonly Ended[];
}

function nullable<T>(type: FieldType<T>): FieldType<T | null> {
  const wire = pb.optional(type);
  return {
    ...wire,
    write: (to, field, value) => wire.write(to, field, value ?? undefined),
    read: (from, wireType) => type.read(from, wireType, undefined),
    missing: () => null,
  };
}

const amount = pb.uint();
const word = shortText(128);
const sentence = shortText(400);

const sources = pb.message<BytesBySource>('BytesBySource', {
  local: [1, amount],
  peer: [2, amount],
  seeder: [3, amount],
  origin: [4, amount],
});

const stats = pb.message<Stats>('HostStats', {
  state: [1, pb.oneOf(['ok', 'paused', 'draining'])],
  presentBytes: [2, amount],
  maxBytes: [3, amount],
  sentBytesPerSecond: [4, amount],
  receivedBytesPerSecond: [5, amount],
  originBytesPerSecond: [6, amount],
  fetches: [7, amount],
  rssBytes: [8, amount],
});

const traffic = pb.message<Traffic>('Traffic', {
  ms: [1, amount],
  sentBytes: [2, amount],
  deliveredBytes: [3, amount],
});

const day = pb.message<DayTotals>('DayTotals', {
  day: [1, amount],
  images: [2, amount],
  failed: [3, amount],
  bytesBySource: [4, sources],
  sentBytes: [5, amount],
  // Do not reuse field 6, which build a02695764 sends.
  requestedBytes: [7, pb.optional(amount)],
});

const progress = pb.message<Progress>('HostProgress', {
  running: [1, amount],
  done: [2, amount],
  failed: [3, amount],
  totalBytes: [4, amount],
  bytesBySource: [5, sources],
  elapsedMs: [6, amount],
  idleMs: [7, amount],
  etaMs: [8, nullable(amount)],
  cause: [9, word],
  bottleneck: [11, pb.optional(pb.oneOf(['store', 'other']))],
  waiting: [12, amount],
  gapsMs: [13, amount],
});

const transfer = pb.message<Transfer>('RunningDownload', {
  fetch: [1, word],
  image: [2, word],
  via: [3, word],
  beganAtMs: [4, amount],
  doneBytes: [5, amount],
  totalBytes: [6, nullable(amount)],
  bytesBySource: [7, sources],
  bytesPerSecond: [8, amount],
  etaMs: [9, nullable(amount)],
  isAwaitingSeeder: [10, pb.optional(pb.bool)],
});

const ended = pb.message<Ended>('EndedDownload', {
  fetch: [1, word],
  image: [2, word],
  via: [3, word],
  beganAtMs: [4, amount],
  durationMs: [5, amount],
  isOk: [6, pb.bool],
  error: [7, nullable(word)],
  imageBytes: [8, amount],
  bytesBySource: [9, sources],
  cause: [10, sentence],
  whyNotShared: [11, pb.optional(word)],
});

const departed = pb.message<SavedHost>('DepartedHost', {
  peer: [1, word],
  host: [2, word],
  zone: [3, word],
  role: [4, pb.oneOf(['node', 'seeder'])],
  days: [5, pb.repeated(day, WEEK_DAYS + 1)],
  seenAtMs: [6, amount],
});

/** The totals that a seeder would not receive from the hosts themselves if it took over as the tracker. */
interface TrackerTotals {
  /** The totals of the tracker's own host. */
  readonly days: readonly DayTotals[];
  /** Hosts that are not connected. Each is sent once. */
  readonly departed: readonly SavedHost[];
}

/** The channel for host reports. The tracker sends its notices only to seeders. */
export const reportChannel: Channel<HostReport, TrackerTotals> = {
  number: channelNumbers.reports,
  update: pb.message<HostReport>('HostReport', {
    stats: [1, stats],
    linkBytesPerSecond: [2, amount],
    traffic: [3, pb.repeated(traffic, 2)],
    days: [4, pb.repeated(day, WEEK_DAYS)],
    progress: [5, pb.optional(progress)],
    transfers: [7, pb.repeated(transfer, MAX_TRANSFERS)],
    ended: [8, pb.repeated(ended, MAX_ENDED)],
  }),
  notice: pb.message<TrackerTotals>('TrackerTotals', {
    days: [1, pb.repeated(day, WEEK_DAYS)],
    departed: [2, pb.repeated(departed, MAX_DEPARTED)],
  }),
};
