import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { summaryPaths } from '@quarry/summaries';
import type { ImageListing } from '@quarry/summaries';
import { formatBytes } from './format.ts';
import { ReadOnly, QueryContent, Table, useChange, useQuery } from './page.tsx';
import type { Column } from './page.tsx';

/** Poll rarely, because the daemon reads every image's chunk list to build this listing. */
const EVERY_MS = 60_000;

const COLUMNS: readonly Column<ImageListing>[] = [
  { title: 'Name', show: ({ name }) => name, by: ({ name }) => name },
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

export function ImagesSection(): VNode {
  /** The images endpoint is a long-running call, so its response wraps the listing in `result`. */
  const query = useQuery<{ readonly result?: readonly ImageListing[] }>('/v1/images?byDemand=true', EVERY_MS);
  const [chosen, setChosen] = useState<ImageListing>();
  return (
    <QueryContent query={query} what="the images">
      {({ result = [] }) => (
        <>
          {chosen && <Image key={chosen.image} image={chosen} refresh={query.refresh} />}
          <Table
            label="Images"
            rows={result}
            columns={COLUMNS}
            keyOf={({ image }) => image}
            textOf={({ image, name, dedupScope }) => `${image} ${name} ${dedupScope}`}
            chosen={chosen?.image}
            choose={setChosen}
          />
        </>
      )}
    </QueryContent>
  );
}

function Image({ image: { image, name }, refresh }: { image: ImageListing; refresh: () => void }): VNode {
  const change = useChange(refresh);
  const { value: copies } = useQuery<number | null>(`${summaryPaths.copies}/${encodeURIComponent(image)}`, EVERY_MS);
  const purge = (isClusterWide: boolean): void => {
    const where = isClusterWide ? 'all hosts' : 'this host';
    if (confirm(`Delete ${name} from ${where}? The image will remain in Glance.`))
      change.run('/v1/purge', { what: image, isClusterWide }, `Deleted ${name} from ${where}.`);
  };
  return (
    <section class="card" aria-label="Selected image">
      <h3>{name}</h3>
      <p>
        <code>{image}</code>
      </p>
      {typeof copies === 'number' && (
        <p>Replicas of each chunk on other compute hosts: {copies === 0 ? 'none' : `${copies} or more`}</p>
      )}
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
