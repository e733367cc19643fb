/** Fills prefetch pins, which download an entire image to this host. */
import { asImage, type PackId } from '@quarry/content';
import { addToCatalog, openImageFile } from '@quarry/download';
import type { ImageFile } from '@quarry/download';
import type { Downloads } from '@quarry/download/history';
import { bytesInRanges, type ImageRange } from '@quarry/image';
import { createSemaphore } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf, progressOf } from './decide-space.ts';
import { findNeeds, findPinned } from './describe-pinned.ts';
import type { DescribeDeps, NeededImage } from './describe-pinned.ts';
import { rangesInPacks } from './pin-work.ts';
import type { PinWork } from './pin-work.ts';

export interface FillDeps extends DescribeDeps {
  readonly downloads: Downloads;
}

type Turn = (options: Abortable) => Promise<unknown>;

export interface FillPolicy {
  /** Limits the number of concurrent downloads. */
  readonly downloading: ReturnType<typeof createSemaphore>;
  /** Splits a download into turns (time slices). After each turn, the download queues behind the other downloads. */
  readonly turnsOf: (file: Pick<ImageFile, 'fill'>, ranges: readonly ImageRange[]) => Iterable<Turn>;
}

/** Maximum number of images whose pack descriptors are read concurrently. Every pin is rechecked at startup. */
export const MAX_DESCRIBED = 4;
const MAX_DOWNLOADS = 2;

export function createImageWork(deps: FillDeps): PinWork {
  const describing = createSemaphore(MAX_DESCRIBED);
  const policy: FillPolicy = {
    downloading: createSemaphore(MAX_DOWNLOADS),
    turnsOf: (file) => [(options) => file.fill(undefined, { isBackground: true, ...options })],
  };
  return {
    async complete(job) {
      const { signal } = job;
      const describe = async (): Promise<NeededImage> => {
        const pinned = await findPinned(deps, job);
        return await findNeeds(deps, pinned, pinned.manifest.packs, { signal });
      };
      const { found, needs } = await describing.run(describe, { signal });
      job.showProgress(() => progressOf(needs, (pack) => deps.cache.present(pack)));
      await job.reserve(needs);
      await addToCatalog(deps, found, { signal });
      await job.save([...needs.chunks.keys()]);
      await fetchMissing(deps, { found, needs }, policy, { signal });
      return undefined;
    },
  };
}

/**
 * Fetches the required chunks that this host is missing, tracked as a single download.
 * @throws the errors of `ImageFile.fill`
 */
export async function fetchMissing(
  deps: FillDeps,
  { found, needs }: NeededImage,
  { downloading, turnsOf }: FillPolicy,
  { signal }: Abortable,
): Promise<void> {
  const present = (pack: PackId) => deps.cache.present(pack);
  if (missingChunksOf(needs.chunks, present).size === 0) return;
  const ranges = rangesInPacks(found.manifest, new Set(needs.chunks.keys()));
  const totalBytes = bytesInRanges(ranges);
  const start = { image: asImage(found.record).ref, via: 'prefetch', totalBytes, signal } as const;
  // Report the progress of the entire pin, because the file only tracks the slice that it is currently filling.
  const progress = () => {
    const { wantedBytes, presentBytes } = progressOf(needs, present);
    return { peer: 0, seeder: 0, origin: 0, missingBytes: Math.ceil(wantedBytes - presentBytes) };
  };
  // The download is registered when its first turn starts, and stays registered while it waits for later turns.
  using firstTurn = await downloading.acquire({ signal });
  await deps.downloads.run(start, async ({ follow, end }) => {
    follow({ progress });
    await using file = follow(openImageFile(deps, found));
    // The rest of the time is spent on the policy's rate limit, or on other downloads that share it.
    const beganMs = deps.clock.now();
    let fillMs = 0;
    const fill: ImageFile['fill'] = (...args) => {
      const fromMs = deps.clock.now();
      return file.fill(...args).finally(() => (fillMs += deps.clock.now() - fromMs));
    };
    let isFirst = true;
    for (const turn of turnsOf({ fill }, ranges)) {
      using _turn = isFirst ? firstTurn : await downloading.acquire({ signal });
      isFirst = false;
      await turn({ signal });
    }
    end({ result: 'ok', readerMs: deps.clock.now() - beganMs - fillMs });
  });
}

/** Groups ranges into slices of at most `maxBytes`, splitting any range that crosses a slice boundary. */
export function* sliceRanges(ranges: readonly ImageRange[], maxBytes: number): Generator<readonly ImageRange[]> {
  let slice: ImageRange[] = [];
  let leftBytes = maxBytes;
  for (const range of ranges)
    for (let { from } = range; from < range.to;) {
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
