/** Brings the chunks that a shelved snapshot shares with public images to the host of its copy. */
import { intersect, receivedOf } from '@quarry/content';
import type { ImageRef, PackId, PackWant } from '@quarry/content';
import { fillFromCopy, findPublicRawImage, openImageFile, type ManifestDeps } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf, segmentsOf, totalBytesOf, wholeSegmentsOf, type PinNeeds } from './decide-space.ts';
import type { FillDeps, FillPolicy } from './fill-work.ts';
import { rangesInPacks } from './pin-work.ts';

export type BaseDeps = FillDeps &
  ManifestDeps & {
    /** Opens Nova's base file of an image. Undefined if this host has no complete one that it may read. */
    readonly openBaseFile: (image: ImageRef) => Promise<({ readonly fd: number } & AsyncDisposable) | undefined>;
  };

export interface WantedBase {
  readonly snapshot: ImageRef;
  /** See `WantedPin`. */
  readonly baseImage: ImageRef | undefined;
  /** The cache has the descriptors of these packs. */
  readonly needs: PinNeeds;
}

export interface BasePolicy extends Pick<FillPolicy, 'downloading'> {
  /** Called with the size of each transfer. The next one waits for the result. */
  readonly pace: (bytes: number, options: Abortable) => Promise<void>;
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
  const { snapshot, needs } = wanted;
  const segments = wholeSegmentsOf(needs.chunks);
  const findMissing = (chunks = segments) => missingChunksOf(chunks, (pack) => deps.cache.present(pack));
  const missingBytes = (): number => totalBytesOf({ ...needs, chunks: findMissing() });
  const fill = async (): Promise<void> => {
    if (findMissing().size > 0) await takeFromBaseFile(deps, wanted, new Set(findMissing().keys()), options);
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

/** Nova may have made the file before Quarry came. Each chunk is compared with its digest. */
async function takeFromBaseFile(deps: BaseDeps, { baseImage }: WantedBase, packs: Set<PackId>, options: Abortable) {
  await using copy = baseImage && (await deps.openBaseFile(baseImage));
  if (!copy || !baseImage) return;
  try {
    const rawImage = await findPublicRawImage(deps, baseImage, options);
    if (!rawImage) return;
    await using file = openImageFile(deps, rawImage);
    await fillFromCopy(deps, file, { fd: copy.fd, ranges: rangesInPacks(rawImage.manifest, packs) }, options);
  } catch (error) {
    options.signal.throwIfAborted();
    deps.logger.info('cannot use a base file of Nova, so its chunks come from other hosts', {
      image: baseImage,
      error,
    });
  }
}
