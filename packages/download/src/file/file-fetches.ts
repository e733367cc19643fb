/** The fetches of one `ImageFile`, and the bytes that they have brought. */
import { asImage } from '@quarry/content';
import type { BytesBySource, FetchPriority, PackId } from '@quarry/content';
import { rangeNeeds, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { FilePacks } from './file-packs.ts';
import type { FetchListener, ImageFileDeps, ImageFileOptions } from './file-port.ts';
import { originPieceSource } from './origin-piece-source.ts';
import { planFetch } from './plan-fetch.ts';
import { addBytes, NO_BYTES, runFetch, type ChunkCounts } from './run-fetch.ts';

export interface FileFetches {
  /** Resolves when each chunk of the ranges was in the store once. */
  fetch(
    ranges: readonly ImageRange[],
    priority: FetchPriority,
    options: Abortable & FetchListener,
  ): Promise<ChunkCounts>;
  progress(): BytesBySource;
}

interface Fetch {
  readonly ranges: readonly ImageRange[];
  readonly priority: FetchPriority;
}

export function createFileFetches(
  deps: ImageFileDeps,
  { record, manifest }: FoundManifest,
  packs: FilePacks,
  { origin }: ImageFileOptions,
): FileFetches {
  const { store } = deps;
  // The file references its packs, so it need not fetch the chunks of those that were discarded.
  const planningStore = { ...store, present: (pack: PackId) => store.readable(pack) };
  const running = new Set<Fetch>();
  /** The swarm reports an arriving chunk to each fetch that wants it, and only one of them may add it here. */
  let total = NO_BYTES;

  const run = async (fetch: Fetch, { onCounts, ...options }: Abortable & FetchListener): Promise<ChunkCounts> => {
    const { ranges, priority } = fetch;
    const isPartOfOther = running.values().some((other) => isShortPartOf(fetch, other));
    running.add(fetch);
    const descriptorOf = await packs.prepare(ranges, options);
    const plan = await planFetch(
      { store: planningStore },
      await rangeNeeds(manifest, descriptorOf, ranges),
      descriptorOf,
      options,
    );
    let counted = NO_BYTES;
    return await runFetch(deps, plan, descriptorOf, {
      ...options,
      priority,
      label: priority === 'urgent' ? undefined : asImage(record).ref,
      origin: origin && originPieceSource(origin.reader, origin.image, manifest, descriptorOf),
      onNoSource: () => deps.swarm.reportNoSource(record),
      onCounts(counts) {
        if (!isPartOfOther && !isCoveredByEarlier(fetch, running))
          total = addBytes(addBytes(total, counts.bytesBySource), counted, -1);
        counted = counts.bytesBySource;
        onCounts?.(counts);
      },
    });
  };

  return {
    fetch(ranges, priority, options) {
      const fetch = { ranges, priority };
      return run(fetch, options).finally(() => running.delete(fetch));
    },
    progress: () => total,
  };
}

function isShort({ priority }: Fetch): boolean {
  return priority === 'urgent' || priority === 'readAhead';
}

/** Whether a short fetch overlaps a fill, a long read or reading ahead. */
function isShortPartOf(fetch: Fetch, other: Fetch): boolean {
  const overlaps = ({ from, to }: ImageRange): boolean => other.ranges.some((its) => its.from < to && from < its.to);
  return isShort(fetch) && other.priority !== 'urgent' && fetch.ranges.some(overlaps);
}

/** Whether a long fetch that began earlier still runs, and has all ranges of this one. `running` is oldest first. */
function isCoveredByEarlier(fetch: Fetch, running: Iterable<Fetch>): boolean {
  for (const other of running) {
    if (other === fetch) break;
    const isInside = ({ from, to }: ImageRange): boolean =>
      other.ranges.some((its) => its.from <= from && to <= its.to);
    if (!isShort(other) && fetch.ranges.every(isInside)) return true;
  }
  return false;
}
