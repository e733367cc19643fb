/** Sorts the hosts in a storm, and formats their progress as text. */
import { NO_BOTTLENECK } from '@quarry/summaries';
import type { BytesBySource, HostProgress } from '@quarry/summaries';
import { counted, formatBytes, formatCount, formatElapsed, formatPercent, withShortPeers } from './format.ts';

export const SOURCES: readonly { readonly source: keyof BytesBySource; readonly name: string }[] = [
  { source: 'local', name: 'local disk' },
  { source: 'peer', name: 'other hosts' },
  { source: 'seeder', name: 'seeders' },
  { source: 'origin', name: 'Glance' },
];

export function sumOf({ local, peer, seeder, origin }: BytesBySource): number {
  return local + peer + seeder + origin;
}

export function sourcesText(bytes: BytesBySource): string {
  return SOURCES.filter(({ source }) => bytes[source] > 0)
    .map(({ source, name }) => `${name} ${formatPercent(bytes[source] / sumOf(bytes))}`)
    .join(', ');
}

export function isRunning({ downloads }: HostProgress): boolean {
  return downloads.running > 0;
}

/** Returns the time since the host's first download started, up to the end of its last one. */
export function spanOf({ elapsedMs, gapsMs = 0 }: HostProgress): number {
  return elapsedMs + gapsMs;
}

/** Returns the fraction (0 to 1) of its data that a host has received. */
export function progressOf(host: HostProgress): number {
  if (!isRunning(host) && host.downloads.failed === 0) return 1;
  return Math.min(1, sumOf(host.bytesBySource) / Math.max(1, host.totalBytes));
}

/**
 * Returns the remaining time of a running host, or the total time of a finished one. Without an ETA, assumes that the
 * host's speed stays constant.
 */
function expectedMs(host: HostProgress): number {
  if (!isRunning(host)) return host.elapsedMs;
  return host.etaMs ?? host.elapsedMs * (1 / Math.max(0.01, progressOf(host)) - 1);
}

/**
 * Sorts running hosts first, then hosts with failed downloads, then the rest. Within each group, the host with the
 * longest remaining or total time comes first.
 */
export function slowestFirst(hosts: readonly HostProgress[]): readonly HostProgress[] {
  const group = (host: HostProgress): number => (isRunning(host) ? 2 : Math.sign(host.downloads.failed));
  return hosts.toSorted(
    (a, b) => group(b) - group(a) || expectedMs(b) - expectedMs(a) || a.host.localeCompare(b.host, 'en'),
  );
}

/** Describes a host's progress, such as `41% done, about 12 s left`. */
export function stateText(host: HostProgress): string {
  const { downloads } = host;
  const failed = `${counted(downloads.failed, 'download')} failed`;
  if (!isRunning(host)) return downloads.failed > 0 ? failed : doneText(host);
  return downloads.failed > 0 ? `${runningText(host)}, ${failed}` : runningText(host);
}

function runningText(host: HostProgress): string {
  const { downloads, bytesBySource, elapsedMs, etaMs } = host;
  const receivedBytes = sumOf(bytesBySource);
  const after = `after ${formatElapsed(elapsedMs)}`;
  if (downloads.waiting === downloads.running) return `still waiting for a seeder ${after}`;
  if (receivedBytes === 0) return `no data ${after}`;
  // Nothing is known to be missing while a download is locating its image or writing its file.
  if (progressOf(host) === 1) return `${formatBytes(receivedBytes)} received, still running ${after}`;
  const done = `${formatPercent(progressOf(host))} done`;
  if (etaMs === null) return `${done} ${after}`;
  return `${done}, about ${formatElapsed(Math.max(1, Math.ceil(etaMs / 1000)) * 1000)} left`;
}

function doneText({ downloads: { done }, elapsedMs }: HostProgress): string {
  const time = formatElapsed(elapsedMs);
  if (done === 0) return `canceled after ${time}`;
  return done === 1 ? `took ${time}` : `${formatCount(done)} downloads took ${time}`;
}

/** Returns what delayed the host or made a download fail. Undefined if nothing did, or if that is not known yet. */
export function causeOf({ cause }: Pick<HostProgress, 'cause'>): string | undefined {
  return cause === '' || cause === NO_BOTTLENECK ? undefined : withShortPeers(cause).replace(/\.$/, '');
}
