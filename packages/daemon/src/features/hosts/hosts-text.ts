/** Text output of the `quarry hosts` commands. */
import type { ListedHost } from '@quarry/summaries';
import { counted, formatBytes } from '@quarry/runtime';
import type { HostResult } from '@quarry/summaries/orders';
import { textTable } from '../../cli/terminal.ts';
import type { KnownHost } from '../../cluster/host-list.ts';
import type { ApprovalPlan, PlannedRemoval, Removal } from './api.ts';

/** Commands accept a suffix of a peer ID in place of the full ID. */
const SHORT_ID_LETTERS = 12;
const MAX_IMAGES = 20;
const MAY_REMAIN = 'revoked, but private images may remain in its cache';

export function hostsText(hosts: readonly ListedHost[]): string {
  const rows = hosts.map((host) => [
    host.name,
    host.role === 'seeder' && host.state === 'approved' ? 'seeder' : host.state,
    host.zone,
    (host.role === 'node' && host.group) || '-',
    host.version || '-',
    contactText(host),
    host.keptBytes === null ? '-' : formatBytes(host.keptBytes),
    shortId(host),
  ]);
  const table = textTable(
    ['host', 'state', 'zone', 'group', 'version', 'last contact', 'stored for others', 'peer ID'],
    rows,
  );
  const isAnyWaiting = hosts.some(({ state }) => state === 'waiting');
  return isAnyWaiting
    ? `${table}\n\nRun "quarry hosts approve --all" to review the addresses of the waiting hosts and approve them.`
    : table;
}

function contactText({ isConnected, lastContactMs, version }: ListedHost): string {
  if (isConnected) return 'now';
  if (lastContactMs !== null) return `${new Date(lastContactMs).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  return version === '' ? 'never' : 'unknown';
}

export function approvalText({ approvals, skipped }: ApprovalPlan, { isDone }: { readonly isDone: boolean }): string {
  const notes = skipped.map(({ host, reason }) => `${hostText(host)} is still awaiting approval: ${reason}.`);
  if (approvals.length === 0) return notes.join('\n') || 'No hosts are awaiting approval.';
  const rows = approvals.map(({ host, group }) => [
    host.name,
    host.zone,
    host.group === null || host.group === group ? group : `${group} (was ${host.group})`,
    host.address || '-',
    host.isConnected ? 'yes' : 'no',
    shortId(host),
  ]);
  const ending = isDone ? 'has been revoked' : 'will be revoked';
  return [
    `${isDone ? 'Approved' : 'This will approve'} ${counted(approvals.length, 'host')}. An approved host can read the disks of shelved instances in its group.`,
    textTable(['host', 'zone', 'group', 'joined from', 'connected', 'peer ID'], rows),
    ...approvals.flatMap(({ replaces }) =>
      replaces.map(
        (old) =>
          `The other certificate for ${hostText(old)} ${ending}. That host was ${old.state} and had joined from ${old.address || '?'}.`,
      ),
    ),
    ...notes,
  ].join('\n');
}

export function plannedRemovalText({ host, lazyFiles }: PlannedRemoval): string {
  const start = `This will permanently revoke the certificate of ${hostText(host)}.`;
  if (host.isConnected) return `${start} The host will delete its private images first.`;
  const lines = [`${start} The host is not connected, so private images may remain on its disk.`];
  if (lazyFiles > 0)
    lines.push(
      `The host has ${counted(lazyFiles, 'incomplete lazy base file')}. If its instances need to run again, start the host and drain it first.`,
    );
  return lines.join('\n');
}

/** A removal is complete only if the host has confirmed that it holds no private images. */
export function resultOfRemoval({ host, deleted }: Removal): HostResult {
  const about = { peer: host.peer, host: host.name };
  if (!deleted) return { ...about, state: host.isConnected ? 'unconfirmed' : 'offline', detail: MAY_REMAIN };
  if (deleted.leftBytes > 0)
    return { ...about, state: 'failed', detail: `about ${formatBytes(deleted.leftBytes)} of private images is in use` };
  const detail = `deleted ${counted(deleted.images, 'private image')} (${formatBytes(deleted.bytes)})`;
  return { ...about, state: 'done', detail };
}

export function removalText({ host, deleted, mayRemain, mayHaveMore }: Removal): string {
  const lines = [`Removed ${hostText(host)}.`];
  if (deleted)
    lines.push("Nova's own files were not touched. Stop its daemon now, or it will keep caching new snapshots.");
  if (deleted?.leftBytes !== 0) {
    lines.push('To delete the remaining private images, run "quarry purge all" on the host, or erase its disk.');
    lines.push(
      `The audit log lists ${counted(mayRemain.length, 'private image')} for this host${mayRemain.length > 0 ? ':' : '.'}`,
    );
    lines.push(...mayRemain.slice(0, MAX_IMAGES).map(({ image, name }) => `  ${image}  ${name === image ? '' : name}`));
    if (mayRemain.length > MAX_IMAGES) lines.push(`Run "quarry audit --host ${host.peer}" to list the rest.`);
    if (mayHaveMore)
      lines.push(
        host.role === 'seeder'
          ? 'As a seeder, however, the host may hold any image.'
          : 'The host may hold others, because part of the audit log is missing.',
      );
  }
  if (host.hasClusterKey)
    lines.push(
      'The host held the cluster key and could use it to rejoin. Unless that machine is a seeder again, delete cluster.key from it.',
    );
  return lines.join('\n');
}

function hostText(host: KnownHost): string {
  return `${host.name} (${shortId(host)})`;
}

function shortId({ peer }: { readonly peer: string }): string {
  return peer.slice(-SHORT_ID_LETTERS);
}
