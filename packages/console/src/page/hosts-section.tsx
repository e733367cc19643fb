import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { ClusterSummary, MemberSummary } from '@quarry/summaries';
import { formatBytes, formatPercent, formatRate, hostName } from './format.ts';
import { ReadOnly, QueryContent, Table, useChange, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 5000;

const nameOf = ({ host, peer }: MemberSummary): string => hostName({ host, node: peer });
const stateText = (state: MemberSummary['state']): string => (state === 'silent' ? 'absent' : state);
const isOdd = ({ state }: MemberSummary): number => Number(state !== 'ok');

const columnsFor = (tracker: string | null): readonly Column<MemberSummary>[] => [
  { title: 'Host', show: nameOf, by: nameOf },
  { title: 'Role', show: ({ peer, role }) => (peer === tracker ? `${role}, tracker` : role), by: ({ role }) => role },
  { title: 'Zone', show: ({ zone }) => zone, by: ({ zone }) => zone },
  {
    title: 'State',
    show: ({ state }) => <span class={state === 'ok' ? '' : 'failed'}>{stateText(state)}</span>,
    by: isOdd,
  },
  {
    title: 'Store',
    show: ({ figures }) =>
      figures &&
      `${formatBytes(figures.presentBytes)}${figures.maxBytes > 0 ? ` (${formatPercent(figures.presentBytes / figures.maxBytes)})` : ''}`,
    by: ({ figures }) => figures?.presentBytes ?? 0,
  },
  { title: 'Downloads', show: ({ figures }) => figures?.fetches, by: ({ figures }) => figures?.fetches ?? 0 },
  {
    title: 'Receives',
    show: ({ figures }) => figures && formatRate(figures.receivedBytesPerSecond),
    by: ({ figures }) => figures?.receivedBytesPerSecond ?? 0,
  },
  {
    title: 'Sends',
    show: ({ figures }) => figures && formatRate(figures.sentBytesPerSecond),
    by: ({ figures }) => figures?.sentBytesPerSecond ?? 0,
  },
  { title: 'Memory', show: ({ figures }) => figures && formatBytes(figures.rssBytes) },
  { title: 'Version', show: ({ figures }) => figures?.version, by: ({ figures }) => figures?.version ?? '' },
];

export function HostsSection(): VNode {
  const query = useQuery<ClusterSummary>(summaryPaths.cluster, EVERY_MS);
  const [chosen, setChosen] = useState<string>();
  return (
    <QueryContent query={query} what="the hosts">
      {({ members, self, tracker }) => {
        const member = members.find(({ peer }) => peer === chosen);
        return (
          <>
            {member && <Host key={member.peer} member={member} isSelf={member.peer === self} again={query.again} />}
            <Table
              label="Hosts"
              rows={members.toSorted((a, b) => isOdd(b) - isOdd(a))}
              columns={columnsFor(tracker)}
              keyOf={({ peer }) => peer}
              textOf={({ peer, host, zone, role, state }) => [peer, host, zone, role, stateText(state)].join(' ')}
              chosen={chosen}
              choose={(row) => setChosen(row?.peer)}
            />
          </>
        );
      }}
    </QueryContent>
  );
}

/** The changes that an operator can make to a host. */
function Host({ member, isSelf, again }: { member: MemberSummary; isSelf: boolean; again: () => void }): VNode {
  const { peer, role, state, reason } = member;
  const change = useChange(again);
  const name = nameOf(member);
  const node = isSelf ? {} : { node: peer };
  const button = (label: string, path: string, body: Readonly<Record<string, unknown>>, done: string): VNode => (
    <button type="button" disabled={change.isOff} onClick={() => change.run(path, body, done)}>
      {label}
    </button>
  );
  const ban = (): void => {
    const why = prompt(`All hosts will refuse ${name}. Why?`)?.trim();
    if (why) change.run('/v1/ban', { peer, reason: why, isClusterWide: true }, `All hosts refuse ${name}.`);
  };
  return (
    <section class="card" aria-label="Selected host">
      <h3>{name}</h3>
      <p>
        <code>{peer}</code>
      </p>
      {reason !== undefined && <p>Banned: {reason}</p>}
      <ReadOnly />
      <div class="tools">
        {state === 'banned' ? (
          button('End the ban', '/v1/unban', { peer, isClusterWide: true }, `All hosts accept ${name} again.`)
        ) : (
          <>
            {button('Drain', '/v1/drain', node, 'This host takes no new images. Seeders copy what only it has.')}
            {button('End drain', '/v1/undrain', node, 'This host takes new images again.')}
            {role === 'seeder' && button('Pause', '/v1/pause', node, 'Paused: this host does not read from Glance.')}
            {role === 'seeder' && button('Resume', '/v1/resume', node, 'Resumed: this host reads from Glance again.')}
            {!isSelf && (
              <button type="button" disabled={change.isOff} onClick={ban}>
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
