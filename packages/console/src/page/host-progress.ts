/** The order of the hosts in a storm, and their progress in words. */
import type { BytesBySource, HostProgress, Savings } from '@quarry/summaries';
import { counted, formatElapsed, formatPercent, withShortPeers } from './format.ts';

export const SOURCES: readonly { readonly source: keyof BytesBySource; readonly name: string }[] = [
  { source: 'local', name: 'own disk' },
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

/** The part of its data that a host has, from 0 to 1. */
export function progressOf(host: HostProgress): number {
  if (!isRunning(host) && host.downloads.failed === 0) return 1;
  return Math.min(1, sumOf(host.bytesBySource) / Math.max(1, host.totalBytes));
}

/** The time that a running host still needs, or that another one took. Without an estimate, its speed stays. */
function expectedMs(host: HostProgress): number {
  if (!isRunning(host)) return host.elapsedMs;
  return host.etaMs ?? host.elapsedMs * (1 / Math.max(0.01, progressOf(host)) - 1);
}

/** Running hosts, the last to finish first. Then hosts with failed downloads, then the others, each by their time. */
export function slowestFirst(hosts: readonly HostProgress[]): readonly HostProgress[] {
  const group = (host: HostProgress): number => (isRunning(host) ? 2 : Math.sign(host.downloads.failed));
  return hosts.toSorted(
    (a, b) => group(b) - group(a) || expectedMs(b) - expectedMs(a) || a.host.localeCompare(b.host, 'en'),
  );
}

/** Such as `41 % done, about 12 s left`. */
export function stateText(host: HostProgress): string {
  const { downloads, elapsedMs, etaMs } = host;
  const failed = `${counted(downloads.failed, 'download')} failed`;
  if (!isRunning(host)) return downloads.failed > 0 ? failed : doneText(host);
  const time =
    etaMs === null
      ? ` after ${formatElapsed(elapsedMs)}`
      : `, about ${formatElapsed(Math.ceil(etaMs / 1000) * 1000)} left`;
  return `${formatPercent(progressOf(host))} done${time}${downloads.failed > 0 ? `, ${failed}` : ''}`;
}

/** The time of several downloads includes the pauses between them. */
function doneText({ downloads: { done }, elapsedMs }: HostProgress): string {
  return done > 1 ? `${done} downloads within ${formatElapsed(elapsedMs)}` : `took ${formatElapsed(elapsedMs)}`;
}

export function causeText({ cause }: HostProgress): string {
  return cause === '' ? 'not known' : withShortPeers(cause);
}

/** Bytes that the store would send without Quarry. */
export function baselineOf({ bytesBySource, runningBytes = 0, baselineBytes }: Savings): number {
  return baselineBytes ?? sumOf(bytesBySource) + runningBytes;
}

/** Bytes that did not leave the store. Overhead reduces the part of compression first. No part is negative. */
export function savedBytes(savings: Savings): { sharing: number; compression: number } {
  const { bytesBySource, sentBytes, plainSentBytes = bytesBySource.seeder + bytesBySource.origin } = savings;
  const saved = Math.max(0, baselineOf(savings) - sentBytes);
  const sharing = Math.min(saved, Math.max(0, baselineOf(savings) - plainSentBytes));
  return { sharing, compression: saved - sharing };
}
