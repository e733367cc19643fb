import { imageRef, isGuestView } from '@quarry/content';
import type {
  Domain,
  EncodingChoice,
  ImageRef,
  Manifest,
  ManifestId,
  Origin,
  OriginImage,
  PackId,
  PackReference,
} from '@quarry/content';
import { ingestImage, openSparse } from '@quarry/image';
import type { Compute, IngestDeps, IngestReport } from '@quarry/image';
import { errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import type { ViewMaker } from '@quarry/seeder/views';
import type { OriginReadProgress, Progressing, SeedReport } from '../common/call-types.ts';
import { DaemonError } from '../common/daemon-error.ts';
import type { Metrics } from '../metrics/metrics.ts';
import type { ImageLabels } from './image-names.ts';

/** Where one image is read from when it is seeded. */
export interface SeedSource {
  readonly origin: Origin;
  readonly ref: string;
}

interface SeedDeps extends ReadImageDeps {
  readonly labels: ImageLabels;
}

/** Nodes notice lost chunks one after another. */
const READ_AGAIN_AFTER_MS = 1000;
/** Doubles with each time that the image is read again. */
const MAX_READ_AGAIN_MS = 3_600_000;

interface Seeded {
  readonly source: SeedSource;
  readonly manifest: ManifestId;
  readonly reference: PackReference;
  readonly packs: ReadonlySet<PackId>;
  /** How often it was read again, or could not be. */
  losses: number;
  /** Chunks were lost since it was last read, and a timer is set. */
  isLost: boolean;
}

/**
 * Ingests images one after another. A seeded image is not evicted while this process runs. One that is deleted or
 * purged is let go. An image whose chunks are lost, because a disk damaged them or the file was changed, is read again.
 */
export function createSeeding(deps: SeedDeps) {
  const { store, catalog, metrics, logger, clock, seededImages } = deps;
  const seeded = new Map<string, Seeded>();
  catalog.onChange((ref, records) => {
    const image = seeded.get(ref);
    if (!image || records.some(({ manifest }) => manifest === image.manifest)) return;
    seeded.delete(ref);
    image.reference.release();
  });

  const seedOne = async (
    source: SeedSource,
    { signal, onProgress }: AbortOptions & Progressing,
    again?: Seeded,
  ): Promise<SeedReport['images'][number]> => {
    const { origin, ref } = source;
    const image = await origin.describe(imageRef(ref), { signal });
    deps.labels.note(image.ref, { ...image, tags: image.tags ?? [] });
    if (!deps.isInPlace && !(await catalog.findRecords(image.ref)).length)
      await deps.viewMaker?.giveWay(image.imageBytes);
    const { manifest, report } = await readImage(deps, origin, image, {
      signal,
      discardOnFailure: again !== undefined,
      async confirm() {
        if (again && seeded.get(ref) !== again) throw new Error('the image was deleted while Quarry read it again');
      },
      onProgress: (readBytes) =>
        onProgress?.({ step: 'ingesting', image: image.ref, doneBytes: readBytes, totalBytes: image.imageBytes }),
    });
    const earlier = seeded.get(ref);
    const packs = new Set(manifest.packs);
    seeded.set(ref, {
      source,
      manifest: manifest.id,
      reference: referenceSeeded(deps, image.ref, manifest, image),
      packs,
      losses: again?.losses ?? 0,
      isLost: false,
    });
    earlier?.reference.release();
    return {
      image: image.ref,
      name: image.name,
      imageBytes: report.imageBytes,
      newBytes: report.newBytes,
      durationMs: report.durationMs,
    };
  };

  const readAgain = async (image: Seeded): Promise<void> => {
    const { ref } = image.source;
    if (seeded.get(ref) !== image) return; // purged, or seeded again
    logger.warn('chunks of an image are lost, so it is read again', { image: ref });
    image.isLost = false;
    image.losses += 1;
    try {
      await seedOne(image.source, {}, image);
      const latest = seeded.get(ref);
      if (image.isLost && latest) readLater(latest); // more was lost meanwhile
    } catch (error) {
      if (seeded.get(ref) !== image) return;
      logger.error('chunks of an image are lost, and it cannot be read again', { image: ref, error });
      if (errorCode(error) !== 'ORIGIN_NOT_FOUND') readLater(image);
    }
  };
  const readLater = (image: Seeded): void => {
    if (image.isLost) return;
    image.isLost = true;
    const delayMs = Math.min(MAX_READ_AGAIN_MS, READ_AGAIN_AFTER_MS * 2 ** image.losses);
    clock.after(delayMs, () => void readAgain(image));
  };
  store.onAbsent((pack) => {
    for (const image of seeded.values()) if (image.packs.has(pack)) readLater(image);
  });

  return {
    async seed(sources: readonly SeedSource[], options: AbortOptions & Progressing): Promise<SeedReport> {
      const images: SeedReport['images'][number][] = [];
      const failures: SeedReport['failures'][number][] = [];
      const names = new Set<string>();
      for (const source of sources) {
        const { ref } = source;
        if (names.has(ref)) {
          const message = 'two files have this name. Rename one of them';
          logger.error('image not seeded: two files have the same name', { image: ref });
          failures.push({ image: ref, code: 'DAEMON_SAME_NAME', message });
          continue;
        }
        names.add(ref);
        try {
          images.push(await seedOne(source, options));
        } catch (error) {
          options.signal?.throwIfAborted();
          metrics.count('quarry_ingested_images_total', 1, { result: 'failed' });
          logger.error('image not seeded', { image: source.ref, error });
          failures.push({
            image: source.ref,
            code: errorCode(error) ?? 'INTERNAL',
            message: messageOf(error),
          });
        }
      }
      if (seededImages) seededImages.isComplete = true;
      return { images, failures };
    },
  };
}

/** The images that are being read from the origin, for `quarry status`. */
export type RunningOriginReads = Set<OriginReadProgress>;

/** What this process seeds. The catalog also has records of files that an earlier process has seeded. */
export interface SeededImages {
  /** One entry for each result of `referenceSeeded` until its release. */
  readonly references: Set<{ readonly ref: ImageRef }>;
  /** False until the seeder has read or checked the images with which it starts. */
  isComplete: boolean;
}

export interface ReadImageDeps extends IngestDeps {
  readonly compute: Compute;
  /** Domain of images for which the origin names no owner. */
  readonly domain: Domain;
  readonly encoding: EncodingChoice;
  /** Whether images are served from the files of the origin, without a copy. */
  readonly isInPlace: boolean;
  readonly originReads: RunningOriginReads;
  readonly seededImages?: SeededImages | undefined;
  readonly metrics: Metrics;
  readonly viewMaker?: ViewMaker | undefined;
}

/** Keeps a seeded image and its guest view from eviction. */
export function referenceSeeded(
  { store, viewMaker, seededImages }: ReadImageDeps,
  ...image: Parameters<ViewMaker['keep']>
): PackReference {
  const references = [store.reference(image[1].packs), viewMaker?.keep(...image)];
  const entry = { ref: image[0] };
  seededImages?.references.add(entry);
  return {
    release() {
      seededImages?.references.delete(entry);
      for (const reference of references.splice(0)) reference?.release();
    },
  };
}

/** Reads an image from its origin, stores its chunks, and publishes it. */
export async function readImage(
  deps: ReadImageDeps,
  origin: Origin,
  image: OriginImage,
  options: {
    readonly signal?: AbortSignal | undefined;
    /** Called before a buffer is used. Delays the read until it resolves. */
    readonly pace?: (bytes: number) => Promise<void>;
    readonly onProgress?: (readBytes: number) => void;
    /** Called before the image is published. If it rejects, the image is not published. */
    readonly confirm?: () => Promise<void>;
    readonly discardOnFailure?: boolean;
  },
): Promise<{ readonly manifest: Manifest; readonly report: IngestReport }> {
  const { originReads, metrics, encoding } = deps;
  const { signal, pace, onProgress, confirm, discardOnFailure = false } = options;
  if (isGuestView(image.ref))
    throw new DaemonError('DAEMON_BAD_REQUEST', `the name ${image.ref} is reserved for a guest view. Rename the image`);
  await deps.viewMaker?.awaitOriginal(image, { signal });
  const pool = deps.compute.blocks.openPool();
  const { bytes, skipped } = await openSparse(origin, image, { signal, pool });
  const read = { image: image.ref, doneBytes: 0, totalBytes: image.imageBytes };
  originReads.add(read);
  try {
    const { manifest, report } = await ingestImage(
      deps,
      {
        ref: image.ref,
        domain: image.domain ?? deps.domain,
        bytes: pace ? paced(bytes, pace) : bytes,
        skipped,
        pool,
        file: deps.isInPlace ? origin.fileOf?.(image) : undefined,
        imageBytes: image.imageBytes,
        expectedHash: image.hash,
      },
      {
        signal,
        encoding,
        discardOnFailure,
        ...(confirm && { confirm }),
        onProgress({ readBytes }) {
          read.doneBytes = readBytes;
          onProgress?.(readBytes);
        },
      },
    );
    metrics.count('quarry_ingested_images_total', 1, { result: 'ok' });
    metrics.count('quarry_ingested_bytes_total', report.imageBytes);
    return { manifest, report };
  } finally {
    originReads.delete(read);
  }
}

async function* paced(
  source: AsyncIterable<Uint8Array>,
  pace: (bytes: number) => Promise<void>,
): AsyncGenerator<Uint8Array, void, undefined> {
  for await (const buffer of source) {
    await pace(buffer.length);
    yield buffer;
  }
}
