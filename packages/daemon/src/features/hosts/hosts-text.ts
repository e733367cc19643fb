/** Text output of the `quarry hosts` commands. */
import type { ListedHost } from '@quarry/summaries';
import { counted, formatBytes } from '@quarry/runtime';
import { textTable } from '../../cli/terminal.ts';
import type { KnownHost } from '../../cluster/host-list.ts';
import type { ApprovalPlan, PlannedRemoval, Removal } from './api.ts';

/** Commands accept a suffix of a peer ID in place of the full ID. */
const SHORT_ID_LETTERS = 12;
const MAX_IMAGES = 20;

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
    ['host', 'state', 'zone', 'group', 'version', 'last contact', 'keeps for others', 'peer id'],
    rows,
  );
  const isAnyWaiting = hosts.some(({ state }) => state === 'waiting');
  return isAnyWaiting
    ? `${table}\n\nRun "quarry hosts approve --all" to see the addresses of the waiting hosts, and to approve them.`
    : table;
}

function contactText({ isConnected, lastContactMs, version }: ListedHost): string {
  if (isConnected) return 'now';
  if (lastContactMs !== null) return `${new Date(lastContactMs).toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  return version === '' ? 'never' : 'unknown';
}

export function approvalText({ approvals, skipped }: ApprovalPlan, { isDone }: { readonly isDone: boolean }): string {
  const notes = skipped.map(({ host, reason }) => `${hostText(host)} still waits: ${reason}.`);
  if (approvals.length === 0) return notes.join('\n') || 'No host waits for approval.';
  const rows = approvals.map(({ host, group }) => [
    host.name,
    host.zone,
    host.group === null || host.group === group ? group : `${group} (was ${host.group})`,
    host.address || '-',
    host.isConnected ? 'yes' : 'no',
    shortId(host),
  ]);
  const ending = isDone ? 'has ended' : 'will end';
  return [
    `${isDone ? 'Approved' : 'This approves'} ${counted(approvals.length, 'host')}. An approved host can read the shelved disks of its group.`,
    textTable(['host', 'zone', 'group', 'joined from', 'connected', 'peer id'], rows),
    ...approvals.flatMap(({ replaces }) =>
      replaces.map(
        (old) =>
          `The other certificate of ${hostText(old)} ${ending}. It was ${old.state}, and had joined from ${old.address || '?'}.`,
      ),
    ),
    ...notes,
  ].join('\n');
}

export function plannedRemovalText({ host, lazyFiles }: PlannedRemoval): string {
  const start = `This ends the certificate of ${hostText(host)} for ever.`;
  if (host.isConnected) return `${start} The host deletes its private images first.`;
  const lines = [`${start} The host is not connected, so private images may remain on its disk.`];
  if (lazyFiles > 0)
    lines.push(
      `It has ${counted(lazyFiles, 'incomplete lazy base file')}. If its instances shall run again, start the host and drain it first.`,
    );
  return lines.join('\n');
}

export function removalText({ host, deleted, mayRemain, mayHaveMore }: Removal): string {
  const lines = [`Removed ${hostText(host)}.`];
  if (deleted)
    lines.push(
      `It has deleted ${counted(deleted.images, 'private image')} (${formatBytes(deleted.bytes)}) from its cache. Nova's own files stay. Stop its daemon now, or it caches new snapshots.`,
    );
  if (deleted?.leftBytes !== 0) {
    const absence = host.isConnected ? 'did not confirm the deletion' : 'was not connected';
    const why = deleted ? `still uses about ${formatBytes(deleted.leftBytes)} of them` : absence;
    lines.push(
      `It ${why}, so private images may remain in its cache. Start its daemon and run "quarry purge all" there, or erase its disk.`,
    );
    lines.push(
      `The audit log names ${counted(mayRemain.length, 'private image')} for this host${mayRemain.length > 0 ? ':' : '.'}`,
    );
    lines.push(...mayRemain.slice(0, MAX_IMAGES).map(({ image, name }) => `  ${image}  ${name === image ? '' : name}`));
    if (mayRemain.length > MAX_IMAGES) lines.push(`"quarry audit --host ${host.peer}" lists the others.`);
    if (mayHaveMore)
      lines.push(
        host.role === 'seeder'
          ? 'But a seeder may have any image.'
          : 'It may have others: a part of the log is missing.',
      );
  }
  if (host.hasClusterKey)
    lines.push(
      'It had the cluster key, with which it could come back. Unless that machine is a seeder again, delete cluster.key there.',
    );
  return lines.join('\n');
}

function hostText(host: KnownHost): string {
  return `${host.name} (${shortId(host)})`;
}

function shortId({ peer }: { readonly peer: string }): string {
  return peer.slice(-SHORT_ID_LETTERS);
}
