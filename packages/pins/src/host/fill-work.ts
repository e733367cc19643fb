/** The work of the pins that copy an image to this host: for a prefetch, for a drain, and for a shelved snapshot. */
import { asImage, type Manifest, type PackId } from '@quarry/content';
import { addPublicPacks, listImage, openImageFile } from '@quarry/download';
import type { ImageFile } from '@quarry/download';
import type { Downloads } from '@quarry/download/records';
import { bytesInRanges, type ImageRange } from '@quarry/image';
import { createSemaphore, createTokenBucket } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf, progressOf } from './decide-space.ts';
import { findPinNeeds } from './describe-pinned.ts';
import type { DescribeDeps } from './describe-pinned.ts';
import { rangesInPacks } from './pin-work.ts';
import type { PinWork } from './pin-work.ts';

export interface FillDeps extends DescribeDeps {
  readonly downloads: Downloads;
}

interface FillPolicy {
  readonly choosePacks: (manifest: Manifest) => readonly PackId[];
  readonly maxDownloads: number;
  readonly fill: (file: ImageFile, packs: ReadonlySet<PackId>, options: Abortable) => Promise<unknown>;
}

/** Maximum number of images whose descriptors are read at once. After a start, all pins are checked again. */
const MAX_DESCRIBED = 4;
/** The speed at which a host copies shelved snapshots. That is an eighth of a link of 1 Gbit/s. */
const SLOW_BYTES_PER_SECOND = 16 * 2 ** 20;
/** A slow copy fetches about one segment at a time. */
const SLICE_BYTES = 16 * 2 ** 20;

/** Copies whole images. */
export function createImageWork(deps: FillDeps): PinWork {
  return createFillWork(deps, {
    choosePacks: ({ packs }) => packs,
    maxDownloads: 2,
    fill: (file, _, options) => file.fill(undefined, { isBackground: true, ...options }),
  });
}

/** Slowly copies the private packs of snapshots. The public ones belong to original images, which many hosts have. */
export function createSnapshotWork(deps: FillDeps): PinWork {
  const { clock } = deps;
  const pace = createTokenBucket({ tokensPerSecond: SLOW_BYTES_PER_SECOND, burst: SLICE_BYTES, nowMs: clock.now() });
  return createFillWork(deps, {
    choosePacks: ({ secrets }) => [...secrets.keys()],
    maxDownloads: 1,
    async fill(file, packs, options) {
      await addPublicPacks(deps, file.manifest, options);
      for (const slice of sliceRanges(rangesInPacks(file.manifest, packs), SLICE_BYTES)) {
        const { wantedBytes, presentBytes } = await file.fill(slice, { isBackground: true, ...options });
        await clock.sleep(pace.take(clock.now(), wantedBytes - presentBytes), options);
      }
    },
  });
}

function createFillWork(deps: FillDeps, { choosePacks, maxDownloads, fill }: FillPolicy): PinWork {
  const describing = createSemaphore(MAX_DESCRIBED);
  const downloading = createSemaphore(maxDownloads);
  const present = (pack: PackId) => deps.store.present(pack);
  return {
    async complete(job) {
      const { signal } = job;
      const { found, needs } = await describing.run(() => findPinNeeds(deps, job, choosePacks), { signal });
      job.showProgress(() => progressOf(needs, present));
      await job.reserve(needs);
      await listImage(deps, found, { signal });
      const packs = new Set(needs.chunks.keys());
      await job.save([...packs]);
      if (missingChunksOf(needs.chunks, present).size === 0) return undefined;
      const totalBytes = bytesInRanges(rangesInPacks(found.manifest, packs));
      const start = { image: asImage(found.record).ref, via: 'prefetch', totalBytes, signal } as const;
      // The file knows only the slice that it fills now.
      const progress = () => {
        const { wantedBytes, presentBytes } = progressOf(needs, present);
        return { peer: 0, seeder: 0, origin: 0, missingBytes: Math.ceil(wantedBytes - presentBytes) };
      };
      const download = (): Promise<void> =>
        deps.downloads.run(start, async ({ follow }) => {
          follow({ progress });
          await using file = follow(openImageFile(deps, found));
          await fill(file, packs, { signal });
        });
      await downloading.run(download, { signal });
      return undefined;
    },
  };
}

/** Groups ranges into lists of at most `maxBytes`, and splits the ranges that cross such a border. */
export function* sliceRanges(ranges: readonly ImageRange[], maxBytes: number): Generator<readonly ImageRange[]> {
  let slice: ImageRange[] = [];
  let leftBytes = maxBytes;
  for (const range of ranges)
    for (let { from } = range; from < range.to; ) {
      const to = Math.min(range.to, from + leftBytes);
      slice.push({ from, to });
      leftBytes -= to - from;
      from = to;
      if (leftBytes > 0) continue;
      yield slice;
      slice = [];
      leftBytes = maxBytes;
    }
  if (slice.length > 0) yield slice;
}
