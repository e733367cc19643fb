/** The history of an instance, which `quarry explain` prints from the same endpoint. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { InstanceHistory, SnapshotHistory } from '@quarry/summaries';
import { formatDateTime, formatDuration, hostName, withShortPeers } from './format.ts';
import { QueryContent, useQuery } from './page.tsx';

/** Each query reaches every host, so the page does not poll. */
const ONCE_MS = 600_000;

export function InstanceSearch(): VNode {
  const [typed, setTyped] = useState('');
  const [search, setSearch] = useState({ what: '', count: 0 });
  const submit = (event: Event): void => {
    event.preventDefault();
    setSearch({ what: typed.trim(), count: search.count + 1 });
  };
  return (
    <>
      <form class="tools" onSubmit={submit}>
        <label>
          Instance UUID, request ID or snapshot{' '}
          <input value={typed} onInput={(event) => setTyped(event.currentTarget.value)} />
        </label>
        <button type="submit">Explain</button>
      </form>
      {search.what !== '' && <History key={search.count} what={search.what} label="Instance history" />}
    </>
  );
}

export function History({ what, label }: { what: string; label: string }): VNode {
  const query = useQuery<InstanceHistory>(`${summaryPaths.instance}?what=${encodeURIComponent(what)}`, ONCE_MS);
  return (
    <section class="card" aria-label={label}>
      <QueryContent query={query} what="the history">
        {({ instance, project, snapshots, notes }) => (
          <>
            {snapshots.length === 0 ? (
              <p>No shelve or unshelve matches.</p>
            ) : (
              <h4>
                Instance {instance ?? 'unknown'}, project {project ?? 'unknown'}
              </h4>
            )}
            {snapshots.map((snapshot) => (
              <Snapshot key={snapshot.image} {...snapshot} />
            ))}
            {notes.map((note) => (
              <p key={note} class="warning">
                {note}
              </p>
            ))}
          </>
        )}
      </QueryContent>
    </section>
  );
}

function Snapshot({ image, name, events, notes }: SnapshotHistory): VNode {
  return (
    <>
      <p>
        <b>Snapshot {name === null ? image : `${image} (${name})`}</b>
      </p>
      <ul>
        {events.map((event) => (
          <li key={`${event.node} ${event.kind} ${event.beganAtMs} ${event.result}`}>
            {formatDateTime(event.beganAtMs)}: {event.kind} on {hostName(event)}, {formatDuration(event.durationMs)}:{' '}
            {withShortPeers(event.text)} {event.requestId && <span class="quiet">{event.requestId}</span>}
          </li>
        ))}
      </ul>
      {notes.map((note) => (
        <p key={note}>{withShortPeers(note)}</p>
      ))}
    </>
  );
}
