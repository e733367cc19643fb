/** Brings the chunks that a shelved snapshot shares with public images to the host of its copy. */
import { intersect, receivedOf } from '@quarry/content';
import type { ImageRef, PackId, PackWant } from '@quarry/content';
import { fillFromCopy, findPublicRawImage, listImage, openImageFile } from '@quarry/download';
import type { FoundManifest, ManifestDeps } from '@quarry/download';
import { bytesInRanges } from '@quarry/image';
import { errorCode, unlessAborted, within, type Abortable } from '@quarry/runtime';
import { missingChunksOf, segmentsOf, totalBytesOf, wholeSegmentsOf, type PinNeeds } from './decide-space.ts';
import { sliceRanges, type FillDeps, type FillPolicy } from './fill-work.ts';
import { rangesInPacks } from './pin-work.ts';

export type BaseDeps = FillDeps &
  ManifestDeps & {
    /** Opens Nova's base file of an image. Undefined if this host has no complete one that it may read. */
    readonly openBaseFile: (image: ImageRef) => Promise<({ readonly fd: number } & AsyncDisposable) | undefined>;
    /** Makes the pass over that file which an unshelve would need. Rejects with ENOENT or ELOOP if there is none. */
    readonly readBaseFile: (image: ImageRef, options: Abortable & { readonly pace: Pace }) => Promise<void>;
  };

/** Called with the size of each step. The next one waits for the result. */
export type Pace = (bytes: number, options: Abortable) => Promise<void>;

export interface WantedBase {
  readonly snapshot: ImageRef;
  /** See `WantedPin`. */
  readonly baseImage: ImageRef | undefined;
  /** The cache has the descriptors of these packs. */
  readonly needs: PinNeeds;
}

export interface BasePolicy extends Pick<FillPolicy, 'downloading'> {
  /** For transfers. */
  readonly pace: Pace;
  /** For work with Nova's base file. */
  readonly diskPace: Pace;
}

const COPIED_TOGETHER_BYTES = 16 * 2 ** 20;

/**
 * Spares the unshelve of a new copy its pass over the base file. The pass goes on after `waitMs`, until the signal aborts.
 * Rejects only with the signal's reason.
 */
export async function readBaseAhead(
  { readBaseFile, clock, logger }: BaseDeps,
  image: ImageRef,
  { pace, waitMs, signal }: Abortable & { readonly pace: Pace; readonly waitMs: number },
): Promise<void> {
  const reading = readBaseFile(image, { pace, signal }).catch((error: unknown) => {
    if (signal.aborted || ['ENOENT', 'ELOOP'].includes(errorCode(error) ?? '')) return;
    logger.info('cannot read a base file of Nova in advance', { image, error });
  });
  await within(clock, waitMs, signal, (options) => unlessAborted(reading, options)).catch(() =>
    signal.throwIfAborted(),
  );
}

/**
 * Takes the chunks from Nova's base file, and the rest from other hosts. Rejects with the reason why that is not possible.
 * It also tries to complete their segments, because the tracker counts only whole ones as sure sources.
 */
export async function fillBase(
  deps: BaseDeps,
  wanted: WantedBase,
  policy: BasePolicy,
  options: Abortable,
): Promise<void> {
  const { snapshot, baseImage, needs } = wanted;
  const segments = wholeSegmentsOf(needs.chunks);
  const findMissing = (chunks = segments) => missingChunksOf(chunks, (pack) => deps.cache.present(pack));
  const missingBytes = (): number => totalBytesOf({ ...needs, chunks: findMissing() });
  const rawImage = baseImage && segments.size > 0 ? await listBaseImage(deps, baseImage, options) : undefined;
  const fill = async (): Promise<void> => {
    const packs = new Set(findMissing().keys());
    if (baseImage && rawImage && packs.size > 0)
      await takeFromBaseFile(deps, { baseImage, rawImage, packs }, policy, options);
    if (findMissing().size === 0) return;
    const start = { image: snapshot, via: 'prefetch', totalBytes: missingBytes(), ...options } as const;
    await deps.downloads.run(start, async ({ follow }) => {
      const received = { peer: 0, seeder: 0, origin: 0 };
      follow({ progress: () => ({ ...received, missingBytes: missingBytes() }) });
      const fetchAll = async (chunks: PinNeeds['chunks']): Promise<void> => {
        for (const want of bySegment(findMissing(chunks))) {
          const { bytesBySource } = await fetchFromHosts(deps, want, options);
          received.peer += bytesBySource.peer;
          received.seeder += bytesBySource.seeder;
          await policy.pace(receivedOf(bytesBySource), options);
        }
      };
      await fetchAll(needs.chunks);
      // A base file lacks the tables of its qcow2 file. So no host may have these after the image is retired.
      await fetchAll(segments).catch(() => options.signal.throwIfAborted());
    });
  };
  if (findMissing().size > 0) await policy.downloading.run(fill, options);
}

function* bySegment(missing: PinNeeds['chunks']): Generator<PackWant> {
  for (const [pack, set] of missing)
    for (const segment of segmentsOf(set)) yield { pack, chunks: intersect(set, segment) };
}

/** A wait for a source would delay the base images of all other copies. */
async function fetchFromHosts({ swarm }: BaseDeps, want: PackWant, { signal }: Abortable) {
  const lost = new AbortController();
  const onNoSource = (): void => lost.abort(new Error('no host or seeder has these chunks'));
  return await swarm.fetch([want], {
    priority: 'background',
    onNoSource,
    signal: AbortSignal.any([signal, lost.signal]),
  });
}

/**
 * Without a record of their own, the chunks of the base image would leave the cache with the last snapshot that has
 * them. Tomorrow's copies need them again. Undefined if the image is retired, or cannot be found now.
 */
async function listBaseImage(deps: BaseDeps, image: ImageRef, options: Abortable): Promise<FoundManifest | undefined> {
  try {
    const rawImage = await findPublicRawImage(deps, image, options);
    if (rawImage) await listImage(deps, rawImage, options);
    return rawImage;
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot get the record of a base image', { image, error });
    return undefined;
  }
}

interface WantedPacks {
  readonly baseImage: ImageRef;
  readonly rawImage: FoundManifest;
  readonly packs: ReadonlySet<PackId>;
}

/** Nova may have made the file before Quarry came. Each chunk is compared with its digest. */
async function takeFromBaseFile(deps: BaseDeps, wanted: WantedPacks, { diskPace }: BasePolicy, options: Abortable) {
  const { baseImage, rawImage, packs } = wanted;
  await using copy = await deps.openBaseFile(baseImage);
  if (!copy) return;
  try {
    await using file = openImageFile(deps, rawImage);
    for (const slice of sliceRanges(rangesInPacks(rawImage.manifest, packs), COPIED_TOGETHER_BYTES)) {
      const ranges = slice.filter((range) => !file.has(range));
      if (ranges.length === 0) continue;
      await fillFromCopy(deps, file, { fd: copy.fd, ranges }, options);
      await diskPace(bytesInRanges(ranges), options);
    }
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot use a base file of Nova, so its chunks come from other hosts', {
      image: baseImage,
      error,
    });
  }
}
