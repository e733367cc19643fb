// Checks that a daemon reports the same download statistics everywhere an operator can see them.
import type { Member } from '@quarry/rig';
import { summaryPaths } from '@quarry/summaries';
import type { DownloadSummary } from '@quarry/summaries';
import { NO_BYTES, sumSources, type BytesBySource } from '@quarry/content';
import { isDelivery } from '@quarry/download/history';
import { expect, vi } from 'vitest';
import { showMetrics, showStatus } from '../../../packages/daemon/src/control/control-api.ts';
import { query } from '../../../packages/daemon/src/control/control-call.ts';
import { listFetches } from '../../../packages/daemon/src/features/explain/index.ts';

const LONG_POLL = { timeout: 60_000, interval: 100 };
const FETCHED_BYTES = /^quarry_fetched_bytes_total\{via="(\w+)",source="(\w+)"\} (\d+)$/gm;

type Counted = Pick<DownloadSummary, 'via' | 'bytesBySource'>;

export const bytesOf = (all: readonly Pick<Counted, 'bytesBySource'>[]): BytesBySource =>
  sumSources(all.map(({ bytesBySource }) => bytesBySource));

/** Omits the purposes without bytes, which the metrics list from startup. */
const bytesByVia = (all: readonly Counted[]) =>
  new Map(
    Array.from(
      Map.groupBy(
        all.filter(({ bytesBySource }) => Object.values(bytesBySource).some(Boolean)),
        ({ via }) => via,
      ),
      ([via, some]) => [via, bytesOf(some)],
    ),
  );

/**
 * Waits until no download is running, then compares `explain` with `status`, the metrics and the console. Resolves to
 * the downloads. The daemon must have been started today, with an empty data directory.
 */
export function expectSameBytesEverywhere(member: Member): Promise<readonly DownloadSummary[]> {
  // A replica's prefetch can begin and end between two of the requests.
  return vi.waitFor(() => compareOnce(member), LONG_POLL);
}

async function compareOnce({ client }: Member): Promise<readonly DownloadSummary[]> {
  expect((await client.call(showStatus)).activity.downloads).toEqual([]);
  const explained = await client.call(listFetches, {});
  const delivered = bytesOf(explained.filter(isDelivery));
  expect((await client.call(showStatus)).today.bytesBySource, 'status').toEqual(delivered);

  const measured = Array.from(
    (await client.call(showMetrics)).matchAll(FETCHED_BYTES),
    ([, via = '', source = '', bytes]) => ({
      via,
      bytesBySource: { ...NO_BYTES, [source]: Number(bytes) },
    }),
  );
  expect(bytesByVia(measured), 'metrics').toEqual(bytesByVia(explained));

  const listed = await client.call(query<readonly DownloadSummary[]>(summaryPaths.clusterFetches));
  expect(bytesByVia(listed), "the console's download list").toEqual(bytesByVia(explained));
  return explained;
}
