/** Formats the output of `quarry pin`. */
import { counted, formatBytes } from '@quarry/runtime';
import { absentHostsText } from '../../cli/absent-hosts.ts';
import type { AbsentHost } from '../../cli/absent-hosts.ts';
import type { Names } from '../../cli/feature-cli.ts';
import { textTable } from '../../cli/terminal.ts';
import type { ListedPin, PinsReport } from './api.ts';
import { progressOfPins } from './pin-progress.ts';

const MAX_ROWS = 100;
const MAX_NAMED_HOSTS = 3;
const SHORT_ID_LENGTH = 8;

/**
 * Formats one row per image and owner. Shelved snapshots are listed last, because a cloud can have thousands of them.
 */
export function pinsText(report: PinsReport & { readonly absent: readonly AbsentHost[] }, names: Names): string {
  const { pins, unreachable, absent } = report;
  const orderOf = ({ owner, name }: ListedPin): string => `${Number(owner === 'shelve')} ${owner} ${name}`;
  const sorted = pins.toSorted((a, b) => orderOf(a).localeCompare(orderOf(b), 'en'));
  const groups = [...Map.groupBy(sorted, ({ owner, image }) => `${owner} ${image}`).values()];
  const rows = groups.slice(0, MAX_ROWS).map((group) => rowOf(group, names));
  const lines = [
    rows.length > 0 ? textTable(['image', 'owner', 'hosts', 'progress', 'expires', ''], rows) : 'No images are pinned.',
  ];
  if (groups.length > MAX_ROWS) lines.push(`And ${groups.length - MAX_ROWS} more. Use --json to list them all.`);
  if (unreachable.length > 0)
    lines.push(`These hosts did not respond: ${unreachable.map((peer) => names.host(peer)).join(', ')}`);
  if (absent.length > 0) lines.push(`These hosts are offline and may also have pins: ${absentHostsText(absent)}`);
  return lines.join('\n');
}

function rowOf(group: readonly ListedPin[], names: Names): string[] {
  const { name, image, owner } = group[0] as ListedPin;
  const hosts = [...new Set(group.map(({ host }) => names.host(host)))].sort();
  const requesters = new Set(group.flatMap(({ requester }) => (requester === '' ? [] : names.host(requester))));
  const failure = group.find(({ state, isPartial }) => state === 'failed' || isPartial);
  const remarks = [
    requesters.size > 0 ? `requested by ${hostsText([...requesters].sort())}` : undefined,
    failure && `${names.host(failure.host)}: ${failure.reason}`,
  ];
  // Users choose their own instance names, so snapshots often have the same name. The ID prefix tells them apart.
  const title = owner === 'shelve' && name !== image ? `${name} (${image.slice(0, SHORT_ID_LENGTH)})` : name;
  return [title, owner, hostsText(hosts), progressText(group), expiryText(group), remarks.filter(Boolean).join('; ')];
}

function hostsText(hosts: readonly string[]): string {
  return hosts.length > MAX_NAMED_HOSTS ? counted(hosts.length, 'host') : hosts.join(', ');
}

function progressText(group: readonly ListedPin[]): string {
  const { wantedBytes, percent } = progressOfPins(group);
  if (percent === null) return group.every(({ state }) => state === 'failed') ? 'failed' : 'starting';
  return wantedBytes === 0 ? `${percent}%` : `${percent}% of ${formatBytes(wantedBytes)}`;
}

/** The pins in one row can come from different requests and expire at different times. */
function expiryText(group: readonly ListedPin[]): string {
  const ends = group.map(({ untilMs }) => untilMs ?? Infinity);
  const first = timeText(Math.min(...ends));
  const last = timeText(Math.max(...ends));
  return first === last ? last : `earliest ${first}, latest ${last}`;
}

function timeText(untilMs: number): string {
  const end = new Date(untilMs);
  return Number.isNaN(end.getTime()) ? 'on image deletion' : `${end.toISOString().slice(0, 16)}Z`;
}
