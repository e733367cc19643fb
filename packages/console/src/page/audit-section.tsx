import type { VNode } from 'preact';
import { auditCaller, auditDetails, auditFailure, auditTime, withoutAnsweredRequests } from '@quarry/summaries';
import type { AuditEntry, AuditStyle } from '@quarry/summaries';
import { formatBytes, formatDateTime, formatDuration, withShortPeers } from './format.ts';
import { ReadOnly, QueryContent, Table, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 10_000;
const NAMES_EVERY_MS = 60_000;
const LINES = 2000;

const PHASES: Readonly<Record<AuditEntry['phase'], string>> = {
  asked: 'no result yet',
  done: 'done',
  failed: '✕ failed',
};

type Names = Readonly<Record<'hosts' | 'images', Readonly<Record<string, string>>>>;

const columnsFor = (style: AuditStyle): readonly Column<AuditEntry>[] => {
  const whoText = ({ who }: AuditEntry): string => withShortPeers(auditCaller(who, style));
  return [
    { title: 'When', show: (entry) => formatDateTime(Date.parse(auditTime(entry))) },
    { title: 'Who', show: whoText, by: whoText },
    { title: 'Change', show: ({ action }) => action, by: ({ action }) => action },
    { title: 'Details', show: (entry) => withShortPeers(auditDetails(entry, style)) },
    {
      title: 'Result',
      show: (entry) => (
        <span class={entry.phase === 'failed' ? 'failed' : undefined}>
          {PHASES[entry.phase]}
          {entry.error && `: ${withShortPeers(auditFailure(entry, style))}`}
        </span>
      ),
      by: ({ phase }) => phase,
    },
  ];
};

export function AuditSection(): VNode {
  const { session } = usePage();
  /** The audit endpoint is a long-running call, so its response wraps the entries in `result`. */
  const query = useQuery<{ readonly result?: readonly AuditEntry[] }>(
    session?.mayControl ? `/v1/audit?limit=${LINES}&keys=none` : undefined,
    EVERY_MS,
  );
  const { value: names } = useQuery<Names>(session?.mayControl ? '/v1/names' : undefined, NAMES_EVERY_MS);
  const style: AuditStyle = {
    host: (peer) => names?.hosts[peer] || peer,
    image: (id) => names?.images[id] ?? id,
    bytes: formatBytes,
    duration: formatDuration,
  };
  if (session && !session.mayControl) return <ReadOnly />;
  return (
    <QueryContent query={query} what="the audit log">
      {({ result = [] }) => (
        <>
          {session?.role === 'seeder' && (
            <p class="notice">
              To see which hosts received a private image, run <code>quarry audit --image IMAGE</code>.
            </p>
          )}
          <Table
            label="Changes"
            empty="No changes have been recorded on this host."
            rows={withoutAnsweredRequests(result).toSorted((a, b) => b.change - a.change)}
            columns={columnsFor(style)}
            keyOf={({ change }) => String(change)}
            textOf={(entry) =>
              [
                auditCaller(entry.who, style),
                auditDetails(entry, style),
                auditFailure(entry, style),
                JSON.stringify(entry),
              ].join(' ')
            }
          />
        </>
      )}
    </QueryContent>
  );
}
