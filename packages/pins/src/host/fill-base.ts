/** Caches the chunks that a shelved snapshot shares with its base images on the host that holds the replica. */
import { intersect, ownPacksOf, receivedOf } from '@quarry/content';
import type { ImageRef, PackId, PackWant, PrivateBaseKey } from '@quarry/content';
import { fillFromLocalFile, findPrivateBase, findPublicRawImage, addToCatalog, openImageFile } from '@quarry/download';
import type { FoundManifest, ManifestDeps } from '@quarry/download';
import { bytesInRanges, dataBytesOf } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf, segmentsOf, totalBytesOf, unionOf, wholeSegmentsOf, type PinNeeds } from './decide-space.ts';
import { findNeeds } from './describe-pinned.ts';
import { sliceRanges, type FillDeps, type FillPolicy } from './fill-work.ts';
import { rangesInPacks } from './pin-work.ts';

export type BaseDeps = FillDeps &
  ManifestDeps & {
    /** Opens Nova's base file for an image. Resolves to undefined if this host has no complete, readable base file. */
    readonly openBaseFile: (image: ImageRef) => Promise<({ readonly fd: number } & AsyncDisposable) | undefined>;
  };

/** A rate limiter. Call it with the size of each step, and await the result before starting the next step. */
export type Pace = (bytes: number, options: Abortable) => Promise<void>;

/** A base image whose record this host has added to its catalog. */
interface ListedBase {
  readonly image: ImageRef;
  readonly rawImage: FoundManifest;
  /** Chunks of the base image to cache on a best-effort basis, even if the snapshot does not use them. */
  readonly extra?: PinNeeds;
}

export interface WantedBase {
  readonly snapshot: ImageRef;
  readonly bases: readonly ListedBase[];
  /** The required chunks. The descriptors of their packs must already be cached. */
  readonly needs: PinNeeds;
}

export interface BasePolicy extends Pick<FillPolicy, 'downloading'> {
  /** Rate limit for network transfers. */
  readonly pace: Pace;
  /** Rate limit for reading Nova's base file. */
  readonly diskPace: Pace;
}

const COPIED_TOGETHER_BYTES = 16 * 2 ** 20;

/**
 * Caches the required chunks from Nova's base file where possible and fetches the rest from other hosts, or rejects
 * with the reason why it cannot. Also tries to complete the segments that contain those chunks, because the tracker
 * counts only complete segments as reliable sources.
 */
export async function fillBase(
  deps: BaseDeps,
  wanted: WantedBase,
  policy: BasePolicy,
  options: Abortable,
): Promise<void> {
  const { snapshot, bases, needs } = wanted;
  const all = unionOf([{ needs }, ...bases.flatMap(({ extra }) => (extra ? { needs: extra } : []))]);
  const segments = wholeSegmentsOf(all.chunks);
  const findMissing = (chunks = segments) => missingChunksOf(chunks, (pack) => deps.cache.present(pack));
  const missingBytes = (): number => totalBytesOf({ ...all, chunks: findMissing() });
  const fill = async (): Promise<void> => {
    for (const { image: baseImage, rawImage } of bases) {
      const packs = new Set(findMissing().keys());
      if (packs.size > 0) await takeFromBaseFile(deps, { baseImage, rawImage, packs }, policy, options);
    }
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
      // Completing the segments is best effort. They can include qcow2 metadata, which Nova's raw base files do not
      // contain, so no host may have those chunks once the base image is retired.
      for (const optional of [all.chunks, segments])
        await fetchAll(optional).catch(() => options.signal.throwIfAborted());
    });
  };
  if (findMissing().size > 0) await policy.downloading.run(fill, options);
}

function* bySegment(missing: PinNeeds['chunks']): Generator<PackWant> {
  for (const [pack, set] of missing)
    for (const segment of segmentsOf(set)) yield { pack, chunks: intersect(set, segment) };
}

/**
 * Fetches chunks from other hosts. Fails immediately if there is no source, because waiting would block the base image
 * downloads queued for other replicas.
 */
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
 * Adds the record of the base image's raw image to the catalog, so that the base image's chunks stay cached for future
 * replicas after the last snapshot that uses them is deleted. Returns the raw image, or undefined if it is retired or
 * cannot currently be found.
 */
export async function listPublicBase(
  deps: BaseDeps,
  image: ImageRef,
  options: Abortable,
): Promise<ListedBase | undefined> {
  try {
    const rawImage = await findPublicRawImage(deps, image, options);
    if (rawImage) await addToCatalog(deps, rawImage, options);
    return rawImage && { image, rawImage };
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot fetch the image record of a base image', { image, error });
    return undefined;
  }
}

/**
 * Like `listPublicBase`, for the private image from which a snapshot borrows packs. No seeder is guaranteed to keep that
 * image, and an unshelve needs all of it as the disk's backing file. This host therefore also caches the chunks that the
 * guest has overwritten, provided that the size of the image `fits`.
 */
export async function listPrivateBase(
  deps: BaseDeps,
  key: PrivateBaseKey,
  { fits, signal }: Abortable & { readonly fits: (bytes: number) => boolean },
): Promise<ListedBase | undefined> {
  try {
    const rawImage = await findPrivateBase(deps, key, { signal });
    if (!rawImage || !fits(dataBytesOf(rawImage.manifest))) return undefined;
    await addToCatalog(deps, rawImage, { signal });
    await using file = openImageFile(deps, rawImage);
    await file.describe(undefined, { signal });
    const { needs } = await findNeeds(deps, rawImage, ownPacksOf(rawImage.manifest), { signal });
    return { image: key.ref, rawImage, extra: needs };
  } catch (error) {
    signal.throwIfAborted();
    deps.logger.info('cannot fetch the image record of a base image', { image: key.ref, error });
    return undefined;
  }
}

interface WantedPacks {
  readonly baseImage: ImageRef;
  readonly rawImage: FoundManifest;
  readonly packs: ReadonlySet<PackId>;
}

/**
 * Copies chunks from Nova's base file into the cache. The file may predate Quarry, so every chunk is verified against
 * its digest.
 */
async function takeFromBaseFile(deps: BaseDeps, wanted: WantedPacks, { diskPace }: BasePolicy, options: Abortable) {
  const { baseImage, rawImage, packs } = wanted;
  await using baseFile = await deps.openBaseFile(baseImage);
  if (!baseFile) return;
  try {
    await using file = openImageFile(deps, rawImage);
    for (const slice of sliceRanges(rangesInPacks(rawImage.manifest, packs), COPIED_TOGETHER_BYTES)) {
      const ranges = slice.filter((range) => !file.has(range));
      if (ranges.length === 0) continue;
      await fillFromLocalFile(deps, file, { fd: baseFile.fd, ranges }, options);
      await diskPace(bytesInRanges(ranges), options);
    }
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot use a Nova base file; fetching its chunks from other hosts', {
      image: baseImage,
      error,
    });
  }
}
