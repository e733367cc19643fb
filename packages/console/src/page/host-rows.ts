/** The rows of the page Hosts: the members as they are now, with what `quarry hosts` lists about them. Pure. */
import type { ListedHost, MemberSummary } from '@quarry/summaries';
import { formatDateTime } from './format.ts';

export interface HostRow extends Omit<MemberSummary, 'state'> {
  readonly state: MemberSummary['state'] | 'removed';
  /** Undefined on a node, and until the list has this host. */
  readonly listed: ListedHost | undefined;
}

/**
 * One row for each certificate. Hosts that need an operator come first, and removed ones last. The list may be older
 * than the members, so it decides only about approvals and removals.
 */
export function hostRows(members: readonly MemberSummary[], list: readonly ListedHost[]): readonly HostRow[] {
  const rows = new Map<string, HostRow>(members.map((member) => [member.peer, { ...member, listed: undefined }]));
  for (const listed of list) {
    const { peer, name, zone, role } = listed;
    const member = rows.get(peer);
    const state = listed.state === 'removed' ? 'removed' : (member?.state ?? 'silent');
    rows.set(peer, { stats: null, ...member, peer, host: member?.host || name, zone, role, state, listed });
  }
  return [...rows.values()].sort((a, b) => urgencyOf(b) - urgencyOf(a));
}

/** 1: the host needs an operator. 0: it works. -1: it was removed. */
export function urgencyOf(row: HostRow): number {
  if (row.state === 'removed') return -1;
  return Number(row.state !== 'ok' || needsApproval(row));
}

export function needsApproval({ state, listed }: HostRow): boolean {
  return listed?.state === 'waiting' && state !== 'banned';
}

export function stateText(row: HostRow): string {
  const text = row.state === 'silent' ? 'absent' : row.state;
  if (!needsApproval(row)) return text;
  return row.state === 'ok' ? 'waiting' : `waiting, ${text}`;
}

export function contactText({ state, listed }: HostRow): string {
  if (state !== 'silent' && state !== 'banned' && state !== 'removed') return 'now';
  if (!listed) return '';
  if (listed.lastContactMs !== null) return formatDateTime(listed.lastContactMs);
  return listed.version === '' ? 'never' : 'unknown';
}
