import type { VNode } from 'preact';
import type { AuditEntry } from '@quarry/summaries';
import { formatDateTime, shortPeer, withShortPeers } from './format.ts';
import { ReadOnly, QueryContent, Table, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 10_000;
const LINES = 2000;

const PHASES: Readonly<Record<AuditEntry['phase'], string>> = {
  asked: 'no result yet',
  done: 'done',
  failed: '✕ failed',
};

/** The `what` field of the `join`, `approve` and `remove` audit events. */
type HostEvent = Readonly<Partial<Record<'host' | 'peer' | 'address' | 'group' | 'reason' | 'signedAt', string>>>;

const EVENT_TEXTS = new Map<string, (event: HostEvent) => string>([
  ['join', ({ address }) => `joined from ${address || 'an unknown address'}`],
  ['approve', ({ group }) => `was approved for group "${group}"`],
  ['remove', ({ reason = '' }) => `was removed: ${withShortPeers(reason)}`],
]);

const COLUMNS: readonly Column<AuditEntry>[] = [
  { title: 'When', show: (entry) => formatDateTime(Date.parse(eventOf(entry)?.signedAt ?? entry.at)) },
  { title: 'Who', show: whoText, by: whoText },
  { title: 'Change', show: ({ action }) => action, by: ({ action }) => action },
  { title: 'Details', show: detailsText },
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
  /** The audit endpoint is a long-running call, so its response wraps the entries in `result`. */
  const query = useQuery<{ readonly result?: readonly AuditEntry[] }>(
    session?.mayControl ? `/v1/audit?limit=${LINES}&keys=none` : undefined,
    EVERY_MS,
  );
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
            rows={latestLines(result)}
            columns={COLUMNS}
            keyOf={({ change }) => String(change)}
            textOf={(entry) => `${detailsText(entry)} ${JSON.stringify(entry)}`}
          />
        </>
      )}
    </QueryContent>
  );
}

/**
 * Returns the most recent log line of each change, which holds its result once there is one. The newest change comes
 * first.
 */
function latestLines(entries: readonly AuditEntry[]): readonly AuditEntry[] {
  return [...new Map(entries.map((entry) => [entry.change, entry])).values()].sort((a, b) => b.change - a.change);
}

/** Returns the host event in an audit entry, or undefined if the entry records a command. */
function eventOf({ action, what }: AuditEntry): HostEvent | undefined {
  return EVENT_TEXTS.has(action) ? (what as HostEvent | undefined) : undefined;
}

function detailsText(entry: AuditEntry): string {
  const event = eventOf(entry);
  const textOf = EVENT_TEXTS.get(entry.action);
  if (!event?.peer || !textOf) return JSON.stringify(entry.what);
  return `${event.host} (${shortPeer(event.peer)}) ${textOf(event)}`;
}

function whoText({ who, action }: AuditEntry): string {
  switch (who.via) {
    case 'console':
      return `${who.name} in the console`;
    case 'socket':
      return `local user ${who.claimedUser ?? `with uid ${who.ownerUid}`}`;
    case 'swarm':
      return who.for ?? `${EVENT_TEXTS.has(action) ? 'seeder' : 'host'} ${who.peer.slice(-8)}`;
  }
}
