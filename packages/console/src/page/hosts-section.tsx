import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { ClusterSummary, HealthSummary, ListedHost } from '@quarry/summaries';
import { problemText } from './finding-text.ts';
import { formatBytes, formatPercent, formatRate, hostName } from './format.ts';
import { contactText, hostRows, needsApproval, stateText, urgencyOf } from './host-rows.ts';
import type { HostRow } from './host-rows.ts';
import { ReadOnly, QueryContent, Table, useChange, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 5000;
/** Poll the host list rarely, because each request makes the seeder query the pins of every host. */
const LIST_EVERY_MS = 60_000;

const nameOf = ({ host, peer }: HostRow): string => hostName({ host, node: peer });
const groupOf = ({ role, listed }: HostRow): string => (role === 'node' && listed?.group) || '';
const versionOf = ({ stats, listed }: HostRow): string => stats?.version || listed?.version || '';

const LIST_COLUMNS: readonly Column<HostRow>[] = [
  { title: 'Group', show: groupOf, by: groupOf },
  { title: 'Last contact', show: contactText, by: contactText },
  {
    title: 'Stored for others',
    show: ({ listed }) => typeof listed?.keptBytes === 'number' && formatBytes(listed.keptBytes),
    by: ({ listed }) => listed?.keptBytes ?? 0,
  },
];

const columnsFor = (tracker: string | null, hasList: boolean): readonly Column<HostRow>[] => [
  { title: 'Host', show: nameOf, by: nameOf },
  { title: 'Role', show: ({ peer, role }) => (peer === tracker ? `${role}, tracker` : role), by: ({ role }) => role },
  { title: 'Zone', show: ({ zone }) => zone, by: ({ zone }) => zone },
  {
    title: 'State',
    show: (row) => <span class={urgencyOf(row) > 0 ? 'failed' : ''}>{stateText(row)}</span>,
    by: urgencyOf,
  },
  ...(hasList ? LIST_COLUMNS : []),
  {
    title: 'Cache',
    show: ({ stats }) =>
      stats &&
      `${formatBytes(stats.presentBytes)}${stats.maxBytes > 0 ? ` (${formatPercent(stats.presentBytes / stats.maxBytes)})` : ''}`,
    by: ({ stats }) => stats?.presentBytes ?? 0,
  },
  { title: 'Downloads', show: ({ stats }) => stats?.fetches, by: ({ stats }) => stats?.fetches ?? 0 },
  {
    title: 'Receiving',
    show: ({ stats }) => stats && formatRate(stats.receivedBytesPerSecond),
    by: ({ stats }) => stats?.receivedBytesPerSecond ?? 0,
  },
  {
    title: 'Sending',
    show: ({ stats }) => stats && formatRate(stats.sentBytesPerSecond),
    by: ({ stats }) => stats?.sentBytesPerSecond ?? 0,
  },
  { title: 'Version', show: versionOf, by: versionOf },
];

export function HostsSection(): VNode {
  const query = useQuery<ClusterSummary>(summaryPaths.cluster, EVERY_MS);
  const hasList = usePage().session?.role === 'seeder';
  const list = useQuery<readonly ListedHost[]>(hasList ? summaryPaths.hostList : undefined, LIST_EVERY_MS);
  const health = useQuery<HealthSummary>(summaryPaths.health, EVERY_MS);
  const [chosen, setChosen] = useState<string>();
  return (
    <QueryContent query={query} what="the hosts">
      {({ members, self, tracker }) => {
        const rows = hostRows(members, list.value ?? [], { findings: health.value?.findings ?? [], self });
        const member = rows.find(({ peer }) => peer === chosen);
        return (
          <>
            {hasList && (
              <QueryContent query={list} what="groups and approvals">
                {() => rows.some(needsApproval) && <ApprovalNotice />}
              </QueryContent>
            )}
            <Table
              label="Hosts"
              empty="No hosts are known yet."
              rows={rows}
              columns={columnsFor(tracker, hasList)}
              keyOf={({ peer }) => peer}
              textOf={(row) => [row.peer, row.host, row.zone, row.role, groupOf(row), stateText(row)].join(' ')}
              chosen={chosen}
              choose={(row) => setChosen(row?.peer)}
              details={member && <Host member={member} isSelf={member.peer === self} refresh={query.refresh} />}
            />
          </>
        );
      }}
    </QueryContent>
  );
}

function ApprovalNotice(): VNode {
  return (
    <p class="notice warning">
      A host that is awaiting approval does not store shelved snapshots for other hosts. If the host is yours, run{' '}
      <code>quarry hosts approve HOST</code> on a seeder.
    </p>
  );
}

/** Shows the selected host's details, and the actions that an operator can take on it. */
function Host({ member, isSelf, refresh }: { member: HostRow; isSelf: boolean; refresh: () => void }): VNode {
  const { peer, state, reason, stats, listed, problems } = member;
  const change = useChange(refresh);
  const name = nameOf(member);
  const node = isSelf ? {} : { node: peer };
  const button = (label: string, path: string, body: Readonly<Record<string, unknown>>, done: string): VNode => (
    <button type="button" disabled={change.isDisabled} onClick={() => change.run(path, body, done)}>
      {label}
    </button>
  );
  const ban = (): void => {
    const why = prompt(`All hosts will refuse connections from ${name}. Reason for the ban:`)?.trim();
    if (why) change.run('/v1/ban', { peer, reason: why, isClusterWide: true }, `${name} is banned.`);
  };
  return (
    <section class="card" aria-label="Selected host">
      <h3>{name}</h3>
      <p>
        <code>{peer}</code>
      </p>
      {listed?.address && <p>Joined from {listed.address}</p>}
      {stats && <p>Memory: {formatBytes(stats.rssBytes)}</p>}
      {reason !== undefined && <p>Banned: {reason}</p>}
      {problems.map((problem) => (
        <p key={problem.message} class={`notice ${problem.level}`}>
          {problemText(problem)}
        </p>
      ))}
      <ReadOnly />
      <div class="tools">
        {state === 'removed' && <p>This certificate is no longer valid.</p>}
        {state === 'banned' &&
          button('Unban', '/v1/unban', { peer, isClusterWide: true }, `${name} is no longer banned.`)}
        {state !== 'banned' && state !== 'removed' && (
          <>
            {button(
              'Drain',
              '/v1/drain',
              node,
              `${name} no longer accepts new images. Its replicas will move to other hosts.`,
            )}
            {button('Undrain', '/v1/undrain', node, `${name} accepts new images again.`)}
            {button('Pause', '/v1/pause', node, `Paused: ${name} no longer reads from Glance.`)}
            {button('Resume', '/v1/resume', node, `Resumed: ${name} reads from Glance again.`)}
            {!isSelf && (
              <button type="button" disabled={change.isDisabled} onClick={ban}>
                Ban …
              </button>
            )}
          </>
        )}
      </div>
      {change.outcome}
    </section>
  );
}
