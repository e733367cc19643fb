/** The fetches of one `ImageFile`. */
import { asImage } from '@quarry/content';
import type { FetchPriority, PackId } from '@quarry/content';
import { rangeNeeds, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { FilePacks } from './file-packs.ts';
import type { FetchListener, ImageFileDeps, ImageFileOptions } from './file-port.ts';
import type { FileProgress } from './file-progress.ts';
import { originPieceSource } from './origin-piece-source.ts';
import { planFetch } from './plan-fetch.ts';
import { missingBytesOf, runFetch, type ChunkCounts } from './run-fetch.ts';

export interface FileFetches {
  /** Resolves when each chunk of the ranges was in the store once. */
  fetch(
    ranges: readonly ImageRange[],
    priority: FetchPriority,
    options: Abortable & FetchListener,
  ): Promise<ChunkCounts>;
}

export function createFileFetches(
  deps: ImageFileDeps,
  { record, manifest }: FoundManifest,
  { packs, progress }: { readonly packs: FilePacks; readonly progress: FileProgress },
  { origin }: ImageFileOptions,
): FileFetches {
  const { store } = deps;
  // The file references its packs, so it need not fetch the chunks of those that were discarded.
  const planningStore = { ...store, present: (pack: PackId) => store.readable(pack) };
  return {
    async fetch(ranges, priority, { onCounts, ...options }) {
      const descriptorOf = await packs.prepare(ranges, options);
      const needs = await rangeNeeds(manifest, descriptorOf, ranges);
      const plan = await planFetch({ store: planningStore }, needs, descriptorOf, options);
      const isLong = priority === 'normal' || priority === 'background';
      using counted = progress.begin();
      return await runFetch(deps, plan, descriptorOf, {
        ...options,
        priority,
        label: asImage(record).ref,
        origin: origin && originPieceSource(origin.reader, origin.image, manifest, descriptorOf),
        onNoSource: () => deps.swarm.reportNoSource(record),
        onCounts(counts) {
          counted.update(counts.bytesBySource, isLong ? missingBytesOf(counts) : undefined);
          onCounts?.(counts);
        },
      });
    },
  };
}
