/** Remembers which hosts have requested unsigned images, and derives the time-dependent facts for `decideMiss`. */
import type { ImageRef, PeerId } from '@quarry/content';
import { createExpiringMap, type Abortable, type Clock } from '@quarry/runtime';
import { MAX_DIRECT_DOWNLOADS, SHARED_MS, type MissFacts } from './decide-miss.ts';

export interface MissPoll {
  readonly ref: ImageRef;
  readonly peer: PeerId;
  /** Whether the download is an unshelve that needs a read from the Glance store to obtain a prepared disk. */
  readonly isUncachedUnshelve: boolean;
  /** The current value of `Signing.workedBytes`. */
  readonly workedBytes: number;
}

type HistoryFacts = Pick<
  MissFacts,
  | 'waitedMs'
  | 'sinceOtherHostMs'
  | 'directDownloads'
  | 'sinceOtherUnshelveMs'
  | 'seederBytesPerSecond'
  | 'recentDownloads'
>;

/** The history is bounded and kept in memory. Losing it costs at most two more direct downloads of each image. */
export interface MissHistory {
  poll(poll: MissPoll): HistoryFacts;
  /** Records that a download was sent to Glance. The host's next poll for the image belongs to a new download. */
  noteDirect(ref: ImageRef, peer: PeerId): void;
  /** Whether a host was sent to Glance so recently that it may still be downloading the image. */
  isStreaming(ref: ImageRef): boolean;
}

interface Download extends MissPoll {
  readonly firstPollAtMs: number;
  readonly polledAtMs: number;
  /** The intervals between polls in which the seeder made progress: their total duration and bytes. */
  readonly work: { readonly ms: number; readonly bytes: number };
  readonly isDirect?: boolean;
}

const DOWNLOADS = { keepMs: SHARED_MS, maxWeight: 4096 };
const DIRECT_DOWNLOADS = { keepMs: 7 * 24 * 3_600_000, maxWeight: 65_536 };
/** Long enough for the direct downloads of a mass unshelve, which all share the store's link. */
const STREAMING_MS = 2 * 3_600_000;
/** How long the seeder must have worked during a wait before its throughput counts as measured. */
const MEASURE_MS = 3000;

/** `isUnsigned` returns whether an image still exists and has not been signed. `signal` clears the history. */
export function createMissHistory(
  {
    clock,
    isUnsigned,
  }: { readonly clock: Pick<Clock, 'now' | 'after'>; readonly isUnsigned: (ref: ImageRef) => boolean },
  { signal }: Abortable,
): MissHistory {
  const downloads = createExpiringMap<string, Download>(clock, DOWNLOADS);
  const direct = createExpiringMap<ImageRef, readonly Download[]>(clock, DIRECT_DOWNLOADS);
  for (const memory of [downloads, direct]) signal.addEventListener('abort', memory.clear);
  const sinceLastMs = (some: readonly Download[]): number =>
    some.reduce((ms, { polledAtMs }) => Math.min(ms, clock.now() - polledAtMs), Infinity);

  return {
    poll(poll) {
      const { ref, peer } = poll;
      const name = `${ref} ${peer}`;
      const { firstPollAtMs, work } = downloads.set(name, afterPoll(downloads.get(name), poll, clock.now()));
      const recent = downloads.values();
      const earlier = direct.get(ref) ?? [];
      const isOtherUnshelve = (other: Download): boolean =>
        other.isUncachedUnshelve && other.ref !== ref && isUnsigned(other.ref);
      return {
        waitedMs: clock.now() - firstPollAtMs,
        sinceOtherHostMs: sinceLastMs(
          recent.concat(earlier).filter((other) => other.ref === ref && other.peer !== peer),
        ),
        directDownloads: earlier.length,
        sinceOtherUnshelveMs: sinceLastMs(recent.filter(isOtherUnshelve)),
        seederBytesPerSecond: work.ms >= MEASURE_MS ? (1000 * work.bytes) / work.ms : undefined,
        recentDownloads: recent.length,
      };
    },
    noteDirect(ref, peer) {
      const name = `${ref} ${peer}`;
      const download = downloads.get(name);
      if (!download) return;
      downloads.set(name, { ...download, isDirect: true });
      direct.set(ref, [...(direct.get(ref) ?? []), download].slice(-MAX_DIRECT_DOWNLOADS));
    },
    isStreaming: (ref) => sinceLastMs(direct.get(ref) ?? []) < STREAMING_MS,
  };
}

function afterPoll(before: Download | undefined, poll: MissPoll, nowMs: number): Download {
  if (!before || before.isDirect)
    return { ...poll, firstPollAtMs: nowMs, polledAtMs: nowMs, work: { ms: 0, bytes: 0 } };
  const next = { ...before, ...poll, polledAtMs: nowMs };
  const bytes = poll.workedBytes - before.workedBytes;
  if (bytes <= 0) return next;
  return { ...next, work: { ms: before.work.ms + nowMs - before.polledAtMs, bytes: before.work.bytes + bytes } };
}
