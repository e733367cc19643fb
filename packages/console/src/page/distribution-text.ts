/** Describes where an image is cached and how its prefetch is progressing. */
import type { ComputeHost, DistributedImage, ImageDistribution, PrefetchSummary } from '@quarry/summaries';
import { counted, formatCount, formatDateTime, withShortPeers } from './format.ts';

const MAX_NAMES = 6;
const MAX_ZONES = 3;
const MAX_FAILURES = 5;

/** Lists the first few names, such as `a, b and 7 more`. */
function namesText(names: readonly string[]): string {
  const more = names.length - MAX_NAMES;
  return withShortPeers(names.slice(0, MAX_NAMES).join(', ')) + (more > 0 ? ` and ${formatCount(more)} more` : '');
}

function hostsAt(indexes: readonly number[], hosts: readonly ComputeHost[]): ComputeHost[] {
  return indexes.flatMap((index) => hosts[index] ?? []);
}

/** Formats an image's host coverage, such as `12 of 100`. */
export function coverageText(cachedOn: readonly number[], hosts: readonly ComputeHost[]): string {
  return hosts.length === 0 ? '–' : `${formatCount(cachedOn.length)} of ${formatCount(hosts.length)}`;
}

export function prefetchState({
  pinnedOn,
  completeHosts,
  failures,
}: PrefetchSummary): 'failed' | 'running' | 'complete' {
  if (failures.length > 0) return 'failed';
  return completeHosts === pinnedOn.length ? 'complete' : 'running';
}

/** Formats the progress of a prefetch, such as `40%` or `failed on 2 hosts`. */
export function progressText(prefetch: PrefetchSummary): string {
  const { failures, percent } = prefetch;
  const state = prefetchState(prefetch);
  if (state === 'failed') return `failed on ${counted(failures.length, 'host')}`;
  if (state === 'complete') return 'complete';
  return percent === null ? 'starting' : `${percent}% downloaded`;
}

/** Formats the target of a prefetch, such as `20 hosts in rack-1, rack-2`. */
export function targetText({ pinnedOn }: PrefetchSummary, hosts: readonly ComputeHost[]): string {
  const zones = [...new Set(hostsAt(pinnedOn, hosts).map(({ zone }) => zone))].sort();
  const where = zones.length > MAX_ZONES ? counted(zones.length, 'zone') : zones.join(', ');
  return `${counted(pinnedOn.length, 'host')} in ${where}`;
}

/** Formats an expiration time to the minute, in the local time zone. */
export function expiryText(atMs: number | null): string {
  return atMs === null ? 'on image deletion' : formatDateTime(atMs).slice(0, -':00'.length);
}

/** Returns one sentence for each kind of host whose images are unknown. */
export function uncountedLines({ hosts }: ImageDistribution): string[] {
  if (hosts.length === 0) return ['No compute host has joined the cluster yet.'];
  const line = (state: ComputeHost['state'], singular: string, plural: string): string[] => {
    const names = hosts.flatMap((host) => (host.state === state ? host.name : []));
    if (names.length === 0) return [];
    const what = names.length === 1 ? `${singular}, so its` : `${plural}, so their`;
    return [
      `${counted(names.length, 'compute host')} ${what} images and prefetches are not counted: ${namesText(names)}.`,
    ];
  };
  return [
    ...line('offline', 'is offline', 'are offline'),
    ...line('unresponsive', 'did not respond', 'did not respond'),
  ];
}

/** Describes one image's coverage and prefetch in full sentences. */
export function detailLines(image: Omit<DistributedImage, 'image'>, hosts: readonly ComputeHost[]): string[] {
  const { cachedOn, prefetch } = image;
  return [...coverageLines(cachedOn, hosts), ...(prefetch ? prefetchLines(prefetch, hosts) : [])];
}

function coverageLines(cachedOn: readonly number[], hosts: readonly ComputeHost[]): string[] {
  if (hosts.length === 0) return [];
  const holders = new Set(hostsAt(cachedOn, hosts));
  const lacking = hosts.filter((host) => host.state === 'reporting' && !holders.has(host));
  if (holders.size === 0) return lacking.length > 0 ? ['Not fully cached on any connected compute host.'] : [];
  const nameOf = ({ name }: ComputeHost): string => name;
  const count = `${formatCount(holders.size)} of ${counted(hosts.length, 'compute host')}`;
  const lines = [`Fully cached on ${count}: ${namesText([...holders].map(nameOf))}.`];
  if (lacking.length > 0) lines.push(`Missing or incomplete on ${namesText(lacking.map(nameOf))}.`);
  const zones = [...Map.groupBy(hosts, ({ zone }) => zone)].sort(([a], [b]) => a.localeCompare(b));
  const byZone = zones.map(
    ([zone, all]) => `${all.filter((host) => holders.has(host)).length} of ${all.length} in ${zone}`,
  );
  if (zones.length > 1) lines.push(`By zone: ${byZone.join(', ')}.`);
  return lines;
}

function prefetchLines(prefetch: PrefetchSummary, hosts: readonly ComputeHost[]): string[] {
  const { pinnedOn, failures } = prefetch;
  const first = expiryText(prefetch.firstExpiryMs);
  const last = expiryText(prefetch.lastExpiryMs);
  const targets = namesText(hostsAt(pinnedOn, hosts).map(({ name }) => name));
  const reasons = [...Map.groupBy(failures, ({ reason }) => reason)].slice(0, MAX_FAILURES);
  return [
    `Prefetch to ${targets}: ${progressText(prefetch)}.`,
    ...reasons.map(([reason, same]) => {
      const names = namesText(same.flatMap(({ host }) => hosts[host]?.name ?? []));
      return `Will be retried on ${names}. Last error: ${withShortPeers(reason).replace(/\.$/, '') || 'unknown'}.`;
    }),
    first === last ? `The prefetch expires ${last}.` : `The first pin expires ${first}, and the last ${last}.`,
  ];
}
