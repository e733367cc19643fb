/**
 * Tells each host which configured limit is delaying the data that it awaits from this one, because it cannot tell a
 * limited sender from a slow one. Nothing is sent unless a limit is being reached.
 */
import type { PeerId } from '@quarry/content';
import { limitSchema, OWN_DOWNLOADS, OWN_READS, REPORT_VALID_MS } from '@quarry/download/history';
import type { DownloadTable, Limit } from '@quarry/download/history';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { Recipient } from '@quarry/transfer';
import * as v from 'valibot';
import type { MemberReports } from '../../cluster/member-reports.ts';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';

interface LimitReportDeps {
  readonly self: PeerId;
  readonly swarm: Pick<
    QuarrySwarm,
    'handle' | 'rates' | 'originReadLimit' | 'originWaitMs' | 'recipients' | 'runningStreams' | 'requestReport'
  >;
  readonly downloads: Pick<DownloadTable, 'limits' | 'isBusy' | 'onBegun'>;
  readonly memberReports: Pick<MemberReports, 'provide'>;
  readonly isPaused: () => boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** `hops` counts the hosts that have passed the report on. */
interface Report {
  readonly limit?: Limit | undefined;
  readonly hops: number;
}

const reportSchema = v.object({ limit: v.optional(limitSchema), hops: v.pipe(v.number(), v.minValue(0)) });
const SAMPLE_MS = 250;
const REPEAT_MS = REPORT_VALID_MS - 2000;
/** A limit counts as lifted once it has not been reached for this long, which covers the gaps between streams. */
const LIFTED_MS = 400;
/** Ends a report that circulates among hosts that relay segments to each other. */
const MAX_HOPS = 16;
const NO_LIMIT: Report = { hops: 0 };

/** Samples the limits while this host is sending or downloading, until the signal aborts. */
export function reportLimits(deps: LimitReportDeps, { signal }: Abortable): void {
  const { self, swarm, downloads, clock, logger } = deps;
  const sent = new Map<PeerId, { readonly text: string; readonly sentAtMs: number; readonly reachedAtMs: number }>();
  let received: { readonly from: string; readonly hops: number } | undefined;
  let originWaitMs = 0;
  let cancel: (() => void) | undefined;

  const send = (peer: PeerId, report: Report): void =>
    void swarm
      .requestReport(peer, 'limit', report, { signal })
      .catch((error: unknown) => logger.debug('cannot report a limit to a host', { peer, error }));
  const update = (peer: PeerId, report: Report): void => {
    const nowMs = clock.now();
    const last = sent.get(peer);
    if (report.limit) {
      const text = JSON.stringify(report.limit);
      const isDue = last?.text !== text || nowMs - last.sentAtMs >= REPEAT_MS;
      sent.set(peer, { text, sentAtMs: isDue ? nowMs : last.sentAtMs, reachedAtMs: nowMs });
      if (isDue) send(peer, report);
    } else if (last && nowMs - last.reachedAtMs > LIFTED_MS) {
      sent.delete(peer);
      send(peer, NO_LIMIT);
    }
  };
  /** Returns the limit that is delaying the data which this host itself receives. */
  const findUpstream = (own: OwnLimits): Report => {
    const waitedMs = swarm.originWaitMs() - originWaitMs;
    originWaitMs += waitedMs;
    if (own.reads && waitedMs > SAMPLE_MS / 2) return { limit: own.reads, hops: 0 };
    const isThrottled = () => swarm.runningStreams().some((one) => one.limitMs > (one.endedAtMs - one.beganAtMs) / 2);
    if (own.download && isThrottled()) return { limit: own.download, hops: 0 };
    if (!received || received.hops >= MAX_HOPS) return NO_LIMIT;
    return { limit: downloads.limits.at(received.from, clock.now()), hops: received.hops + 1 };
  };
  const noteOwn = (): OwnLimits => {
    const own = readOwnLimits(deps);
    downloads.limits.report(OWN_DOWNLOADS, own.download && { ...own.download, peer: undefined });
    downloads.limits.report(OWN_READS, own.reads && { ...own.reads, peer: undefined });
    return own;
  };
  const sample = (): void => {
    const own = noteOwn();
    const reports: Record<NonNullable<Recipient['awaits']>, Report> = {
      upload: { limit: own.upload, hops: 0 },
      // The number of concurrent reads does not limit what a seeder sends.
      quota: { limit: own.reads && { ...own.reads, reads: undefined }, hops: 0 },
      data: findUpstream(own),
    };
    const recipients = Map.groupBy(swarm.recipients(), ({ peer }) => peer);
    recipients.delete(self);
    for (const peer of new Set([...recipients.keys(), ...sent.keys()])) {
      const awaited = (['upload', 'quota', 'data'] as const).find(
        (kind) => reports[kind].limit && recipients.get(peer)?.some(({ awaits }) => awaits === kind),
      );
      update(peer, awaited ? reports[awaited] : NO_LIMIT);
    }
    const isActive = recipients.size + sent.size > 0 || downloads.isBusy();
    cancel = isActive ? clock.after(SAMPLE_MS, sample) : undefined;
  };
  const start = (): void => {
    if (cancel || signal.aborted) return;
    originWaitMs = swarm.originWaitMs();
    noteOwn();
    cancel = clock.after(SAMPLE_MS, sample);
  };

  signal.addEventListener('abort', () => cancel?.());
  swarm.handle({ onRecipient: start });
  downloads.onBegun(start);
  // Any member can report a limit, because a report changes only how the waiting time is labeled.
  deps.memberReports.provide(
    'limit',
    (query, { peer }) => {
      const { limit, hops } = v.parse(reportSchema, query);
      downloads.limits.report(peer, limit);
      if (limit) received = { from: peer, hops };
      return true;
    },
    { isForAll: true },
  );
}

type OwnLimits = Readonly<Record<'upload' | 'download' | 'reads', Limit | undefined>>;

/** Returns this host's limits as other hosts see them. */
function readOwnLimits({ self: peer, swarm, isPaused }: LimitReportDeps): OwnLimits {
  const finite = (value: number): number | undefined => (value < Infinity ? value : undefined);
  const rateLimit = (name: 'upload' | 'download'): Limit | undefined => {
    const bytesPerSecond = finite(swarm.rates()[`${name}BytesPerSecond`]);
    return bytesPerSecond === undefined ? undefined : { name, peer, bytesPerSecond };
  };
  const { bytesPerSecond, reads } = swarm.originReadLimit();
  const origin: Limit = { name: 'origin', bytesPerSecond: finite(bytesPerSecond), reads: finite(reads) };
  const originLimit = Math.min(bytesPerSecond, reads) < Infinity ? origin : undefined;
  return {
    upload: rateLimit('upload'),
    download: rateLimit('download'),
    reads: isPaused() ? { name: 'pause', peer } : originLimit,
  };
}
