import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { purposeOf, summaryPaths } from '@quarry/summaries';
import type { ClusterSummary, DownloadExplanation, DownloadSummary, RunningSummary, WithHost } from '@quarry/summaries';
import {
  formatBytes,
  formatDateTime,
  formatDuration,
  formatPercent,
  formatRate,
  hostName,
  withShortPeers,
} from './format.ts';
import { causeOf, sourcesText } from './host-progress.ts';
import { QueryContent, Table, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

const EVERY_MS = 2000;
const RECENT_EVERY_MS = 5000;
const ONCE_MS = 600_000;
const MAX_NAMES = 10;

type Running = WithHost<RunningSummary>;
type Ended = WithHost<DownloadSummary>;

const purposeText = ({ via }: Running | Ended): string => purposeOf(via);
const nameOf = ({ image, imageName }: Running | Ended): string => imageName ?? image;
const imageCell = (row: Running | Ended): VNode => <span title={row.image}>{nameOf(row)}</span>;
const textOf = (row: Running | Ended): string =>
  [row.image, nameOf(row), row.host, row.node, row.zone, purposeText(row)].join(' ');

function progressText({ doneBytes, totalBytes, isAwaitingSeeder }: Running): string {
  if (isAwaitingSeeder) return 'waiting for a seeder';
  if (totalBytes === null) return formatBytes(doneBytes);
  return `${formatPercent(totalBytes === 0 ? 1 : doneBytes / totalBytes)} of ${formatBytes(totalBytes)}`;
}

const RUNNING: readonly Column<Running>[] = [
  { title: 'Image', show: imageCell, by: nameOf },
  { title: 'Host', show: hostName, by: hostName },
  { title: 'Purpose', show: purposeText, by: purposeText },
  { title: 'Sources', show: ({ bytesBySource }) => sourcesText(bytesBySource) },
  { title: 'Progress', show: progressText },
  {
    title: 'Rate',
    show: ({ bytesPerSecond }) => formatRate(bytesPerSecond),
    by: ({ bytesPerSecond }) => bytesPerSecond,
  },
  {
    title: 'Remaining',
    show: ({ etaMs }) => (etaMs === null ? '–' : formatDuration(etaMs)),
    by: ({ etaMs }) => etaMs ?? -1,
  },
];

const ENDED: readonly Column<Ended>[] = [
  { title: 'Image', show: imageCell, by: nameOf },
  { title: 'Host', show: hostName, by: hostName },
  { title: 'Purpose', show: purposeText, by: purposeText },
  { title: 'Started', show: ({ beganAtMs }) => formatDateTime(beganAtMs), by: ({ beganAtMs }) => beganAtMs },
  { title: 'Duration', show: ({ durationMs }) => formatDuration(durationMs), by: ({ durationMs }) => durationMs },
  { title: 'Size', show: ({ imageBytes }) => formatBytes(imageBytes), by: ({ imageBytes }) => imageBytes },
  { title: 'Sources', show: ({ bytesBySource }) => sourcesText(bytesBySource) },
  {
    title: 'Main cause',
    show: ({ isOk, cause }) =>
      isOk ? (causeOf({ cause }) ?? '–') : <span class="failed">✕ {withShortPeers(cause)}</span>,
    by: ({ isOk }) => Number(!isOk),
  },
];

/** Download IDs are unique only within a node. */
const keyOf = ({ node, fetch }: Running | Ended): string => `${node} ${fetch}`;

export function DownloadsSection(): VNode {
  const running = useQuery<readonly Running[]>(summaryPaths.transfers, EVERY_MS);
  const ended = useQuery<readonly Ended[]>(summaryPaths.clusterFetches, RECENT_EVERY_MS);
  const members = useQuery<ClusterSummary>(summaryPaths.cluster, RECENT_EVERY_MS).value?.members ?? [];
  const offline = members.filter(({ state }) => state === 'silent').map(({ peer, host }) => ({ node: peer, host }));
  const [chosen, setChosen] = useState<Ended>();
  const scope = usePage().session?.role === 'node' ? ' on this host. Other hosts are shown only on a seeder.' : '.';
  return (
    <>
      {offline.length > 0 && <OfflineNotice names={offline.map(hostName)} />}
      <h3>Running</h3>
      <QueryContent query={running} what="the running downloads">
        {(rows) => (
          <Table
            label="Running downloads"
            empty={`No download is running${scope}`}
            rows={rows}
            columns={RUNNING}
            keyOf={keyOf}
            textOf={textOf}
          />
        )}
      </QueryContent>
      <h3>Recent</h3>
      <QueryContent query={ended} what="recent downloads">
        {(rows) => (
          <Table
            label="Recent downloads"
            empty={`No download has finished recently${scope}`}
            rows={rows}
            columns={ENDED}
            keyOf={keyOf}
            textOf={textOf}
            chosen={chosen && keyOf(chosen)}
            choose={setChosen}
            details={
              chosen && <Explanation fetch={chosen} isOffline={offline.some(({ node }) => node === chosen.node)} />
            }
          />
        )}
      </QueryContent>
    </>
  );
}

function OfflineNotice({ names }: { names: readonly string[] }): VNode {
  const more = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : '';
  return (
    <p class="notice" role="status">
      Offline: {names.slice(0, MAX_NAMES).join(', ')}
      {more}. The downloads of an offline host may be missing or out of date here. Each host keeps its own history,
      which appears again when it reconnects.
    </p>
  );
}

/** Explains why a download took as long as it did. `quarry explain` prints the same information, plus a timeline. */
function Explanation({ fetch, isOffline }: { fetch: Ended; isOffline: boolean }): VNode {
  const path = `${summaryPaths.fetches}/${encodeURIComponent(fetch.fetch)}?host=${encodeURIComponent(fetch.node)}`;
  const query = useQuery<DownloadExplanation>(isOffline ? undefined : path, ONCE_MS);
  return (
    <section class="card" aria-label="Time breakdown">
      <h4>
        {nameOf(fetch)} on {hostName(fetch)}
      </h4>
      {isOffline ? (
        <p>This host is offline, so its time breakdown is not available.</p>
      ) : (
        <QueryContent query={query} what="the time breakdown">
          {({ words, waits, durationMs }) => (
            <>
              {words.map((text) => (
                <p key={text}>{withShortPeers(text)}</p>
              ))}
              <ul>
                {waits.map(({ cause, ms }) => (
                  <li key={cause}>
                    <meter min={0} max={Math.max(1, durationMs)} value={ms} aria-label={cause} /> {formatDuration(ms)}{' '}
                    {withShortPeers(cause)}
                  </li>
                ))}
              </ul>
            </>
          )}
        </QueryContent>
      )}
    </section>
  );
}
