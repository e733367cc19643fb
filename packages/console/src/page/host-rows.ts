/** Builds the rows of the Hosts page by merging the live member state with the host list from `quarry hosts`. */
import type { Finding, ListedHost, MemberSummary } from '@quarry/summaries';
import { formatDateTime } from './format.ts';

export interface HostRow extends Omit<MemberSummary, 'state'> {
  readonly state: MemberSummary['state'] | 'removed';
  /** The host list entry. Undefined on a node, or until the list includes this host. */
  readonly listed: ListedHost | undefined;
  readonly problems: readonly Finding[];
}

/**
 * Returns one row per certificate, with hosts that need operator attention first and removed hosts last. The host list
 * may be older than the member state, so its state is used only for approvals and removals.
 */
export function hostRows(
  members: readonly MemberSummary[],
  list: readonly ListedHost[],
  { findings, self }: { readonly findings: readonly Finding[]; readonly self: string } = { findings: [], self: '' },
): readonly HostRow[] {
  const problems = new Map<string, Finding[]>();
  for (const finding of findings.filter(({ level }) => level !== 'ok'))
    for (const { peer } of finding.hosts ?? [{ peer: self }])
      problems.set(peer, [...(problems.get(peer) ?? []), finding]);
  const rows = new Map<string, Omit<HostRow, 'problems'>>(
    members.map((member) => [member.peer, { ...member, listed: undefined }]),
  );
  for (const listed of list) {
    const { peer, name, zone, role } = listed;
    const member = rows.get(peer);
    const state = listed.state === 'removed' ? 'removed' : (member?.state ?? 'silent');
    rows.set(peer, { stats: null, ...member, peer, host: member?.host || name, zone, role, state, listed });
  }
  return [...rows.values()]
    .map((row) => ({ ...row, problems: problems.get(row.peer) ?? [] }))
    .sort((a, b) => urgencyOf(b) - urgencyOf(a));
}

/** Returns 1 if the host needs operator attention, 0 if it is healthy, and -1 if it has been removed. */
export function urgencyOf(row: HostRow): number {
  if (row.state === 'removed') return -1;
  return Number(row.state !== 'ok' || needsApproval(row) || row.problems.length > 0);
}

export function needsApproval({ state, listed }: HostRow): boolean {
  return listed?.state === 'waiting' && state !== 'banned';
}

export function stateText(row: HostRow): string {
  const text = row.state === 'silent' ? 'offline' : row.state;
  const causes = new Set(row.problems.map(({ cause, check }) => cause ?? check));
  if (!needsApproval(row)) return row.state === 'ok' && causes.size > 0 ? `problem: ${[...causes].join(', ')}` : text;
  return row.state === 'ok' ? 'waiting' : `waiting, ${text}`;
}

export function contactText({ state, listed }: HostRow): string {
  if (state !== 'silent' && state !== 'banned' && state !== 'removed') return 'now';
  if (!listed) return '';
  if (listed.lastContactMs !== null) return formatDateTime(listed.lastContactMs);
  return listed.version === '' ? 'never' : 'unknown';
}
