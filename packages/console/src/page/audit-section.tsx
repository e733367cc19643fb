import type { VNode } from 'preact';
import type { AuditEntry, Caller } from '@quarry/summaries';
import { formatDateTime } from './format.ts';
import { ReadOnly, QueryContent, Table, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 10_000;
const LINES = 2000;

const PHASES: Readonly<Record<AuditEntry['phase'], string>> = {
  asked: 'no result yet',
  done: 'done',
  failed: '✕ failed',
};

const COLUMNS: readonly Column<AuditEntry>[] = [
  { title: 'When', show: ({ at }) => formatDateTime(Date.parse(at)) },
  { title: 'Who', show: ({ who }) => whoText(who), by: ({ who }) => whoText(who) },
  { title: 'Change', show: ({ action }) => action, by: ({ action }) => action },
  { title: 'Request', show: ({ what }) => JSON.stringify(what) },
  {
    title: 'Result',
    show: ({ phase, error }) => (
      <span class={phase === 'failed' ? 'failed' : undefined}>
        {PHASES[phase]} {error?.message}
      </span>
    ),
    by: ({ phase }) => phase,
  },
];

export function AuditSection(): VNode {
  const { session } = usePage();
  /** The answer of a call that can take long. */
  const query = useQuery<{ readonly result?: readonly AuditEntry[] }>(
    session?.mayControl ? `/v1/audit?limit=${LINES}` : undefined,
    EVERY_MS,
  );
  if (session && !session.mayControl) return <ReadOnly />;
  return (
    <QueryContent query={query} what="the audit log">
      {({ result = [] }) => (
        <Table
          label="Changes"
          rows={latestLines(result)}
          columns={COLUMNS}
          keyOf={({ change }) => String(change)}
          textOf={(entry) => JSON.stringify(entry)}
        />
      )}
    </QueryContent>
  );
}

/** The last line of each change, which has its result. The latest change is first. */
function latestLines(entries: readonly AuditEntry[]): readonly AuditEntry[] {
  return [...new Map(entries.map((entry) => [entry.change, entry])).values()].sort((a, b) => b.change - a.change);
}

function whoText(who: Caller): string {
  switch (who.via) {
    case 'console':
      return `${who.name} in the console`;
    case 'socket':
      return `${who.claimedUser ?? `uid ${who.ownerUid}`} on the host`;
    case 'swarm':
      return who.for ?? `host ${who.peer.slice(-8)}`;
  }
}
