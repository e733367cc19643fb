import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { ComputeHost, DistributedImage, ImageDistribution, ImageListing } from '@quarry/summaries';
import {
  coverageText,
  detailLines,
  expiryText,
  prefetchState,
  progressText,
  targetText,
  uncountedLines,
} from './distribution-text.ts';
import { formatBytes, formatTime } from './format.ts';
import { ReadOnly, QueryContent, Table, useChange, usePage, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

/** Poll rarely, because the daemon reads every image's chunk list to build this listing. */
const EVERY_MS = 60_000;
const DISTRIBUTION_EVERY_MS = 5000;

type Row = ImageListing & DistributedImage;

const URGENCY = { failed: 3, running: 2, complete: 1 } as const;
const urgencyOf = ({ prefetch }: Row): number => (prefetch ? URGENCY[prefetchState(prefetch)] : 0);

const distributionColumns = (hosts: readonly ComputeHost[]): readonly Column<Row>[] => [
  {
    title: 'Hosts',
    show: ({ cachedOn }) => <span class="unbroken">{coverageText(cachedOn, hosts)}</span>,
    by: ({ cachedOn }) => cachedOn.length,
  },
  {
    title: 'Prefetch',
    show: ({ prefetch }) =>
      prefetch && (
        <>
          <p class={prefetchState(prefetch) === 'failed' ? 'unbroken failed' : 'unbroken'}>{progressText(prefetch)}</p>
          <p class="unbroken quiet">{targetText(prefetch, hosts)}</p>
        </>
      ),
    by: urgencyOf,
  },
  {
    title: 'Expires',
    show: ({ prefetch }) => prefetch && <span class="unbroken">{expiryText(prefetch.firstExpiryMs)}</span>,
    // Numbers sort in descending order, and the earliest expiration belongs at the top.
    by: ({ prefetch }) => -(prefetch?.firstExpiryMs ?? Number.MAX_SAFE_INTEGER),
  },
];

const columnsFor = (hosts: readonly ComputeHost[] | undefined): readonly Column<Row>[] => [
  { title: 'Name', show: ({ name }) => name, by: ({ name }) => name },
  ...(hosts ? distributionColumns(hosts) : []),
  { title: 'Size', show: ({ imageBytes }) => formatBytes(imageBytes), by: ({ imageBytes }) => imageBytes },
  {
    title: 'On this host',
    show: ({ localBytes }) => (localBytes === undefined ? '–' : formatBytes(localBytes)),
    by: ({ localBytes }) => localBytes ?? -1,
  },
  { title: 'Requests per day', show: ({ perDay }) => perDay.toFixed(1), by: ({ perDay }) => perDay },
  { title: 'Owner', show: ({ dedupScope }) => dedupScope, by: ({ dedupScope }) => dedupScope },
  {
    title: 'Notes',
    show: ({ isPinned, isTrusted }) => [isPinned ? 'pinned' : '', isTrusted ? '' : 'untrusted'].join(' '),
  },
];

/** Lists prefetched images first, starting with those that failed, and otherwise keeps the order of `images`. */
function rowsOf(images: readonly ImageListing[], distributed: readonly DistributedImage[]): readonly Row[] {
  const byImage = new Map(distributed.map((one) => [one.image, one]));
  return images
    .map((listing) => ({ ...listing, cachedOn: [], ...byImage.get(listing.image) }))
    .sort((a, b) => urgencyOf(b) - urgencyOf(a));
}

function searchTextOf({ image, name, dedupScope, prefetch }: Row): string {
  return `${image} ${name} ${dedupScope} ${prefetch ? `prefetch ${progressText(prefetch)}` : ''}`;
}

export function ImagesSection(): VNode {
  const role = usePage().session?.role;
  /** The images endpoint is a long-running call, so its response wraps the listing in `result`. */
  const query = useQuery<{ readonly result?: readonly ImageListing[] }>('/v1/images?byDemand=true', EVERY_MS);
  const distribution = useQuery<ImageDistribution>(
    role === 'seeder' ? summaryPaths.distribution : undefined,
    DISTRIBUTION_EVERY_MS,
  );
  const hosts = distribution.value?.hosts;
  const rows = useMemo(
    () => rowsOf(query.value?.result ?? [], distribution.value?.images ?? []),
    [query.value, distribution.value],
  );
  const [chosen, setChosen] = useState<Row>();
  // Keep showing a deleted image, so that the result of the deletion stays visible.
  const image =
    chosen && (rows.find((row) => row.image === chosen.image) ?? { ...chosen, cachedOn: [], prefetch: undefined });
  return (
    <QueryContent query={query} what="the images">
      {() => (
        <>
          {role === 'node' && <p class="quiet">Prefetches and host coverage are shown only on a seeder.</p>}
          {role === 'seeder' && (
            <QueryContent query={distribution} what="prefetches and host coverage">
              {(value) => <DistributionNotes distribution={value} hasImages={rows.length > 0} />}
            </QueryContent>
          )}
          <Table
            label="Images"
            empty="No images are cached on this host or available for download."
            rows={rows}
            columns={columnsFor(hosts)}
            keyOf={(row) => row.image}
            textOf={searchTextOf}
            chosen={chosen?.image}
            choose={setChosen}
            details={image && <Image row={image} hosts={hosts} refresh={query.refresh} />}
          />
        </>
      )}
    </QueryContent>
  );
}

function DistributionNotes(props: { distribution: ImageDistribution; hasImages: boolean }): VNode {
  const { distribution, hasImages } = props;
  const hasHosts = distribution.hosts.length > 0;
  const hasPrefetches = distribution.images.some(({ prefetch }) => prefetch);
  return (
    <>
      {hasImages && hasHosts && (
        <p class="quiet">
          “Hosts” counts the compute hosts that had the entire image cached at {formatTime(distribution.atMs)}.
          {!hasPrefetches && (
            <>
              {' '}
              To distribute an image in advance, run <code>quarry prefetch IMAGE --all-zones</code>.
            </>
          )}
        </p>
      )}
      {uncountedLines(distribution).map((text) => (
        <p key={text} class={hasHosts ? 'notice warning' : 'notice'}>
          {text}
        </p>
      ))}
    </>
  );
}

function Image(props: { row: Row; hosts: readonly ComputeHost[] | undefined; refresh: () => void }): VNode {
  const { row, hosts = [], refresh } = props;
  const { image, name } = row;
  const change = useChange(refresh);
  const purge = (isClusterWide: boolean): void => {
    const where = isClusterWide ? 'all hosts' : 'this host';
    const lasts = isClusterWide ? ' Seeders will not read it in the background again.' : '';
    if (confirm(`Delete ${name} from ${where}? The image will remain in Glance.${lasts}`))
      change.run('/v1/purge', { what: image, isClusterWide }, `Deleted ${name} from ${where}.`);
  };
  return (
    <section class="card details" aria-label="Selected image">
      <h3>{name}</h3>
      <p>
        <code>{image}</code>
      </p>
      {detailLines(row, hosts).map((text) => (
        <p key={text}>{text}</p>
      ))}
      <ReadOnly />
      <div class="tools">
        <button type="button" disabled={change.isDisabled} onClick={() => purge(false)}>
          Delete from this host …
        </button>
        <button type="button" disabled={change.isDisabled} onClick={() => purge(true)}>
          Delete from all hosts …
        </button>
      </div>
      {change.outcome}
    </section>
  );
}
