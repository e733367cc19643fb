/** Pure functions that turn a history entry into a human-readable explanation. */
import { isSuccess, receivedOf, totalOf } from '@quarry/content';
import { counted, formatBytes } from '@quarry/runtime';
import { NO_BOTTLENECK } from '@quarry/summaries';
import type { Bottleneck, DownloadExplanation, DownloadSummary, ListedDownload } from '@quarry/summaries';
import type { Cause } from './attribute-time.ts';
import { isStoreLimit, limitFix, limitText } from './describe-limit.ts';
import { isFailure, type HistoryEntry, type PeerUse } from './history-entry.ts';
import type { Limit } from './limit-log.ts';

export interface DownloadPlace {
  readonly node: string;
  readonly zone: string;
}

/** What accounted for most of a download's time, as human-readable text and as a machine-readable code. */
export interface MainCause {
  readonly cause: string;
  readonly bottleneck: Bottleneck;
}

const STORE_CAUSES: ReadonlySet<Cause> = new Set(['seeder', 'origin']);
/** A download that is shorter than `FAST_MS` or faster than `FAST_BYTES_PER_SECOND` needs no explanation. */
const FAST_MS = 500;
const FAST_BYTES_PER_SECOND = 100e6;
/** If the image file is written more slowly than this, the disk is reported as the cause. */
const SLOW_DISK_BYTES_PER_SECOND = 50e6;
/** A peer that accounts for more than this fraction of the time spent on peers is reported as the slow host. */
const SLOW_PEER_FRACTION = 0.6;
/** Causes that account for less than this fraction of the time are omitted from the explanation. */
const MIN_LISTED_FRACTION = 0.05;

export function summarizeDownload(entry: HistoryEntry, place: DownloadPlace): ListedDownload {
  const { slowUnshelve: slow, unshelve } = entry;
  const changes = changesOf(entry);
  return {
    fetch: entry.fetch,
    image: entry.image,
    ...place,
    via: entry.via,
    beganAtMs: entry.beganAtMs,
    durationMs: entry.durationMs,
    isOk: !isFailure(entry),
    error: entry.error,
    imageBytes: bytesOf(entry),
    bytesBySource: entry.bytesBySource,
    ...causeOf(entry),
    whyNotShared: whyNotShared(entry),
    ...(changes && { changes }),
    ...(unshelve && { instance: unshelve.instance, project: unshelve.project, requestId: unshelve.requestId }),
    ...(slow && { slowUnshelve: { cause: slow.cause, reason: slow.reason, fix: slow.fix } }),
  };
}

function changesOf({ isCloned, bytesBySource }: HistoryEntry): DownloadSummary['changes'] {
  if (isCloned === undefined) return undefined;
  if (receivedOf(bytesBySource) > 0) return 'fetched';
  return isCloned ? 'cloned' : 'copied';
}

const CHANGES_TEXTS = {
  cloned: 'The changed blocks were cloned from the replica on this host.',
  copied:
    'The changed blocks were copied from this host\'s cache. Run "quarry doctor" to see why they were not cloned.',
  fetched:
    "The changed blocks were downloaded because this host had no complete replica. Quarry's weigher prefers hosts that have one.",
};

/**
 * Returns the reason for a slow unshelve. Returns undefined if fast unshelves are turned off on this host, because the
 * operator then wants to know what the regular download waited for, provided that it waited for anything.
 */
function slowUnshelveReason(entry: HistoryEntry): string | undefined {
  const { slowUnshelve: slow } = entry;
  return slow?.cause === 'turned-off' && mainCause(entry).cause !== NO_BOTTLENECK ? undefined : slow?.reason;
}

function causeOf(entry: HistoryEntry): MainCause {
  if (entry.via === 'shelve') return { cause: entry.message ?? '', bottleneck: 'other' };
  if (isSuccess(entry)) {
    const slowReason = slowUnshelveReason(entry);
    return slowReason === undefined ? mainCause(entry) : { cause: slowReason, bottleneck: 'other' };
  }
  const [reason = ''] = failureText(entry).split('. ');
  return { cause: isFailure(entry) ? reason : `canceled: ${reason}`, bottleneck: 'other' };
}

const LOST_PACKETS = 'this host received no data from other hosts: large packets were dropped';
const UNSIGNED = 'no seeder had signed the image';
const PROBLEM_TEXTS: ReadonlyMap<string, string> = new Map([
  ['unknown-image', UNSIGNED],
  ['SWARM_NOT_SIGNED', UNSIGNED],
  ['SWARM_CACHE_MISS', 'the image was not cached, and waiting for a seeder to read it would not have helped'],
  ['isolated', 'no other host was connected'],
  ['receives-nothing', LOST_PACKETS],
  ['SWARM_PARTITIONED', LOST_PACKETS],
  ['reaches-no-node', 'this host could not connect to other nodes'],
  ['IMAGE_STALLED', 'the transfer from other hosts stalled'],
  ['IMAGE_TOO_LARGE', "the image is too large or too fragmented for Quarry, or for this daemon's memory limit"],
  ['no-hash', 'Glance has no hash for the image'],
]);

/** Explains why all data came from the origin or a seeder. Returns undefined if it did not. */
export function whyNotShared(entry: HistoryEntry): string | undefined {
  const { bytesBySource, swarmProblem, peers } = entry;
  const { local, peer, seeder, origin } = bytesBySource;
  if (!isSuccess(entry) || local + peer > 0 || seeder + origin === 0) return undefined;
  // Ignore `unknown-image` if the origin was not read, because a seeder can finish signing the image while this host
  // waits.
  if (swarmProblem !== undefined && (swarmProblem !== 'unknown-image' || origin > 0))
    return PROBLEM_TEXTS.get(swarmProblem) ?? `Quarry could not use its cache or other hosts (${swarmProblem})`;
  if (peers.some(({ bytes }) => bytes === 0)) return 'the hosts that were contacted sent no data';
  return origin > 0 ? 'no other host had the image' : 'no other node had the image';
}

export function explainDownload(entry: HistoryEntry, place: DownloadPlace): DownloadExplanation {
  return {
    ...summarizeDownload(entry, place),
    words: explanationLines(entry, place),
    waits: waitsOf(entry),
    timeline: entry.parts.map(({ fromMs, toMs, cause, bytes }) => ({
      fromMs,
      toMs,
      what: phaseText(entry, cause),
      from: null,
      bytes,
    })),
  };
}

/** Returns the time per cause, longest first, with one item for each limit. */
function waitsOf(entry: HistoryEntry): DownloadExplanation['waits'] {
  const { limits = [] } = entry;
  const limitedMs = limits.reduce((sum, { ms }) => sum + ms, 0);
  return Object.entries(entry.waits)
    .flatMap(([cause, ms]) =>
      cause === 'budget' && limitedMs > 0
        ? limits.map((limit) => ({ cause: limitText(limit), ms: (ms * limit.ms) / limitedMs }))
        : { cause: phaseText(entry, cause as Cause), ms },
    )
    .sort((a, b) => b.ms - a.ms);
}

function mainLimitOf({ limits }: HistoryEntry): Limit {
  return limits?.[0] ?? { name: 'origin' };
}

/** Replaces the peer IDs in a human-readable text with host names. */
export function withHostNames(text: string, hosts: ReadonlyMap<string, string>): string {
  return text.replaceAll(/12D3KooW\w{44}/g, (peer) => hosts.get(peer) || peer);
}

export function summaryWithHosts<T extends DownloadSummary>(fetch: T, hosts: ReadonlyMap<string, string>): T {
  return { ...fetch, cause: withHostNames(fetch.cause, hosts) };
}

export function explanationWithHosts(
  fetch: DownloadExplanation,
  hosts: ReadonlyMap<string, string>,
): DownloadExplanation {
  return {
    ...summaryWithHosts(fetch, hosts),
    words: fetch.words.map((text) => withHostNames(text, hosts)),
    waits: fetch.waits.map((wait) => ({ ...wait, cause: withHostNames(wait.cause, hosts) })),
    timeline: fetch.timeline.map((step) => ({ ...step, what: withHostNames(step.what, hosts) })),
  };
}

function bytesOf({ bytesBySource }: HistoryEntry): number {
  return totalOf(bytesBySource);
}

/** Returns the user-facing reason why a download failed. */
function failureText({ error, message, via }: HistoryEntry): string {
  if (error === 'CONTROL_LOST' && via === 'file') return 'the command was interrupted';
  if (error === 'GATEWAY_CLIENT_GONE') return 'Nova closed the connection';
  return message ?? `error ${error ?? 'unknown'}`;
}

/**
 * Returns what accounted for most of the time. A peer that sent corrupt data is reported even if it cost little time,
 * because it is likely to do so again. The exception is when an unrelated cause took more than half of the time.
 */
function mainCause(entry: HistoryEntry): MainCause {
  const [most] = Object.entries(entry.waits).sort((a, b) => b[1] - a[1]);
  const corruptPeer = corruptPeerOf(entry);
  const isOther =
    most !== undefined &&
    most[1] > entry.durationMs / 2 &&
    !['peer', 'seeder', 'origin', 'connecting', 'assembling', 'nobody', 'bad'].includes(most[0]);
  // The limit of the sender that replaced the corrupt peer is not an unrelated cause.
  const isSenderLimited = most?.[0] === 'budget' && mainLimitOf(entry).name === 'upload';
  if (corruptPeer && (!isOther || isSenderLimited)) return { cause: causeText(entry, 'bad'), bottleneck: 'other' };
  const rate = (1000 * bytesOf(entry)) / Math.max(1, entry.durationMs);
  const isPaced = most?.[0] === 'reader' && entry.via === 'prefetch';
  // On a fast link, even a fast download can be bound by the CPU or a limit, which is worth reporting.
  const isFast = rate >= FAST_BYTES_PER_SECOND && !(isOther && (['cpu', 'budget'].includes(most[0]) || isPaced));
  if (!most || entry.durationMs < FAST_MS || isFast) return { cause: NO_BOTTLENECK, bottleneck: 'other' };
  const cause = most[0] as Cause;
  const isStore = cause === 'budget' ? isStoreLimit(mainLimitOf(entry)) : STORE_CAUSES.has(cause);
  return { cause: causeText(entry, cause), bottleneck: isStore ? 'store' : 'other' };
}

/** Returns the main cause for a download that is still running, or undefined if it has only just started. */
export function runningCause(entry: HistoryEntry): MainCause | undefined {
  if (entry.durationMs < FAST_MS) return undefined;
  // A running download is not writing its file yet, so time without a stream is time spent waiting for a source.
  const { assembling = 0, nobody = 0, ...waits } = entry.waits;
  return mainCause({ ...entry, waits: { ...waits, nobody: nobody + assembling } });
}

function corruptPeerOf({ peers }: HistoryEntry): PeerUse | undefined {
  return peers.find(({ isCorrupt }) => isCorrupt);
}

/** Returns the peer that accounted for most of the wait time, if there is one. */
function slowPeerOf({ peers }: HistoryEntry): PeerUse | undefined {
  const total = peers.reduce((sum, { ms }) => sum + ms, 0);
  return peers.find(({ ms }) => ms > SLOW_PEER_FRACTION * total);
}

const NEUTRAL_TEXTS: Readonly<Partial<Record<Cause, string>>> = {
  link: "receiving at this host's link speed",
  peer: 'receiving from other hosts',
  disk: "writing to this host's disk",
  reader: 'delivering the image',
  assembling: 'writing the image file',
};

/** Describes a part of the download's time. If the download had no bottleneck, no part of it is called slow. */
function phaseText(entry: HistoryEntry, cause: Cause): string {
  const hasBottleneck = !isSuccess(entry) || mainCause(entry).cause !== NO_BOTTLENECK;
  if (cause === 'reader' && entry.via === 'prefetch') return causeText(entry, cause);
  return (hasBottleneck ? undefined : NEUTRAL_TEXTS[cause]) ?? causeText(entry, cause);
}

function causeText(entry: HistoryEntry, cause: Cause): string {
  const seconds = (entry.waits.assembling ?? 0) / 1000;
  switch (cause) {
    case 'connecting':
      return isSuccess(entry) || entry.streams > 0 ? 'connecting and locating the image' : 'no data received';
    case 'seeder':
      return 'waiting for the seeder';
    case 'budget':
      return limitText(mainLimitOf(entry));
    case 'origin':
      return 'reading from Glance';
    case 'link':
      return 'slow network link on this host';
    case 'peer': {
      const slow = slowPeerOf(entry);
      return slow ? `slow host ${slow.peer}` : 'slow peers';
    }
    case 'disk':
      return 'slow disk on this host';
    case 'bad':
      return `corrupt data from ${corruptPeerOf(entry)?.peer ?? 'another host'}`;
    case 'nobody':
      return 'waiting for a host that can send the data';
    case 'reader':
      if (entry.via === 'prefetch') return 'replication rate limit (1/8 of the link speed, at least 16 MiB/s)';
      return entry.via === 'file' ? 'slow destination disk' : 'Nova read slowly (it verifies and writes the image)';
    case 'cpu':
      return 'busy CPUs on this host';
    case 'assembling':
      if (!isSuccess(entry)) return 'no data received';
      return seconds > 1 && bytesOf(entry) / seconds < SLOW_DISK_BYTES_PER_SECOND
        ? 'slow disk on this host while writing the image file'
        : 'writing the image file';
  }
}

function explanationLines(entry: HistoryEntry, place: DownloadPlace): string[] {
  const { durationMs, streams, overlappingDownloads, unusedBytes, slowUnshelve: slow } = entry;
  const { local, peer, seeder, origin } = entry.bytesBySource;
  if (entry.via === 'shelve') return [`Snapshot ${entry.image} was ${entry.message}.`];
  const words = [headline(entry, place)];
  if (slow) words.push(`This unshelve was slow (${slow.cause}): ${slow.reason}.`, `Fix: ${slow.fix}`);
  const changes = changesOf(entry);
  if (changes) words.push(CHANGES_TEXTS[changes]);
  if (isSuccess(entry) || bytesOf(entry) > 0)
    words.push(
      `Sources: ${formatBytes(local)} from the local disk, ${formatBytes(peer)} from other hosts, ${formatBytes(seeder)} from seeders, ${formatBytes(origin)} from Glance.`,
    );
  if (unusedBytes)
    words.push(
      `Also received, but not needed: ${formatBytes(unusedBytes.peer)} from other hosts, ${formatBytes(unusedBytes.seeder)} from seeders, ${formatBytes(unusedBytes.origin)} from Glance.`,
    );
  const longest = waitsOf(entry)
    .filter(({ ms }) => ms > 0 && ms >= MIN_LISTED_FRACTION * durationMs)
    .map(({ cause, ms }) => `${Math.round((100 * ms) / Math.max(1, durationMs))}% ${cause}`);
  if (longest.length > 0) words.push(`Time: ${longest.join('; ')}.`);
  if ((entry.waits.budget ?? 0) > Math.max(FAST_MS, durationMs / 4)) words.push(`Fix: ${limitFix(mainLimitOf(entry))}`);
  const corruptPeer = corruptPeerOf(entry);
  if (corruptPeer)
    words.push(
      `${corruptPeer.peer} sent corrupt data, which was downloaded again from other hosts. Check that host's disk and memory.`,
    );
  if (isSuccess(entry) && streams === 0 && peer + seeder === 0)
    words.push(origin > 0 ? 'The entire image was read from Glance.' : 'This host already had the entire image.');
  const why = whyNotShared(entry);
  if (why) words.push(`No data came from the local cache or other nodes, because ${why}.`);
  if (overlappingDownloads > 0)
    words.push(
      `${counted(overlappingDownloads, 'other download')} finished on this host during this download. The time breakdown includes their activity.`,
    );
  return words;
}

function headline(entry: HistoryEntry, { node }: DownloadPlace): string {
  const { image } = entry;
  const time = timeText(entry.durationMs);
  if (!isSuccess(entry)) {
    const ended = isFailure(entry) ? 'failed' : 'was canceled';
    return `The download of ${image} to ${node} ${ended} after ${time}: ${failureText(entry).replace(/\.$/, '')}.`;
  }
  const size = formatBytes(bytesOf(entry));
  const downloaded = `${image} (${size}) was downloaded to ${node} in ${time}.`;
  if (slowUnshelveReason(entry)) return downloaded;
  const { cause } = mainCause(entry);
  return cause === NO_BOTTLENECK
    ? `${downloaded} There was no bottleneck.`
    : `${downloaded} Main cause of the duration: ${cause}.`;
}

function timeText(ms: number): string {
  return ms < 1000 ? `${Math.round(ms)} ms` : `${(ms / 1000).toFixed(2)} s`;
}
