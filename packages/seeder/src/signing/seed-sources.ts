import { imageRef } from '@quarry/content';
import type { ImageRef, ManifestId, Origin, OriginImage, PackId, PackReference } from '@quarry/content';
import { backoffMs, errorCode, messageOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import { SeederError, type SeederErrorCode } from '../seeder-error.ts';
import type { Signing, SigningDeps } from './signing-port.ts';

/** The location from which an image is read for seeding. */
export interface SeedSource {
  readonly origin: Origin;
  readonly ref: string;
}

export interface SeedReport {
  readonly images: readonly SeededSource[];
  readonly failures: readonly { readonly image: string; readonly code: string; readonly message: string }[];
}

interface SeededSource {
  readonly image: string;
  readonly name: string;
  readonly imageBytes: number;
  readonly newBytes: number;
  readonly durationMs: number;
}

interface SeedOptions extends AbortOptions {
  readonly onProgress?: ((progress: SeedProgress) => void) | undefined;
}

interface SeedProgress {
  readonly step: 'ingesting';
  readonly image: string;
  readonly doneBytes: number;
  readonly totalBytes: number;
}

interface SeedDeps extends Pick<SigningDeps, 'cache' | 'catalog' | 'metrics' | 'logger' | 'clock' | 'rawImageBuilder'> {
  readonly signing: Signing;
  readonly labels: { note(ref: ImageRef, image: OriginImage): void };
}

export interface Seeding {
  /** Images that fail are listed in the report. Rejects only with the signal's reason. */
  seed(sources: readonly SeedSource[], options: SeedOptions): Promise<SeedReport>;
}

const SAME_NAME: SeederErrorCode = 'SEEDER_DUPLICATE_NAME';
/**
 * Delay before rereading an image that lost chunks. Losses are detected one chunk at a time, so the delay lets one read
 * repair several.
 */
const READ_AGAIN_AFTER_MS = 1000;
/** Upper limit for the delay, which doubles each time the image is reread. */
const MAX_READ_AGAIN_MS = 3_600_000;

interface Seeded {
  readonly source: SeedSource;
  readonly manifest: ManifestId;
  readonly reference: PackReference;
  readonly packs: ReadonlySet<PackId>;
  /** Number of attempts to reread the image, successful or not. */
  losses: number;
  /** Whether chunks were lost since the last read, in which case a reread is scheduled. */
  isLost: boolean;
}

/**
 * Signs the images that an operator specifies, one at a time. A seeded image is protected from eviction while this
 * process runs, unless it is deleted or purged. If disk corruption destroys some of its chunks, the image is read
 * again.
 */
export function createSeeding(deps: SeedDeps): Seeding {
  const { cache, catalog, metrics, logger, clock, signing } = deps;
  const seeded = new Map<string, Seeded>();
  catalog.onChange((ref, records) => {
    const image = seeded.get(ref);
    if (!image || records.some(({ manifest }) => manifest === image.manifest)) return;
    seeded.delete(ref);
    image.reference.release();
  });

  const seedOne = async (
    source: SeedSource,
    { signal, onProgress }: SeedOptions,
    again?: Seeded,
  ): Promise<SeededSource> => {
    const { origin, ref } = source;
    const image = await origin.describe(imageRef(ref), { signal });
    deps.labels.note(image.ref, image);
    if (!(await catalog.findRecords(image.ref)).length) await deps.rawImageBuilder?.makeSpace(image.imageBytes, image);
    const startedMs = clock.now();
    const { manifest, newBytes } = await signing.signImage(origin, image, {
      signal,
      discardOnFailure: again !== undefined,
      async confirm() {
        if (again && seeded.get(ref) !== again)
          throw new SeederError('SEEDER_WITHDRAWN', 'the image was deleted while Quarry was rereading it');
      },
      onProgress: (readBytes) =>
        onProgress?.({ step: 'ingesting', image: image.ref, doneBytes: readBytes, totalBytes: image.imageBytes }),
    });
    const earlier = seeded.get(ref);
    const packs = new Set(manifest.packs);
    seeded.set(ref, {
      source,
      manifest: manifest.id,
      reference: signing.retain(image.ref, manifest, image),
      packs,
      losses: again?.losses ?? 0,
      isLost: false,
    });
    earlier?.reference.release();
    return {
      image: image.ref,
      name: image.name,
      imageBytes: image.imageBytes,
      newBytes,
      durationMs: clock.now() - startedMs,
    };
  };

  const readAgain = async (image: Seeded): Promise<void> => {
    const { ref } = image.source;
    if (seeded.get(ref) !== image) return; // purged or reseeded
    logger.warn('rereading an image that lost chunks', { image: ref });
    image.isLost = false;
    image.losses += 1;
    try {
      await seedOne(image.source, {}, image);
      const latest = seeded.get(ref);
      if (image.isLost && latest) readLater(latest); // more chunks were lost during the read
    } catch (error) {
      if (seeded.get(ref) !== image) return;
      logger.error('failed to reread an image that lost chunks', { image: ref, error });
      if (errorCode(error) !== 'ORIGIN_NOT_FOUND') readLater(image);
    }
  };
  const readLater = (image: Seeded): void => {
    if (image.isLost) return;
    image.isLost = true;
    clock.after(backoffMs(image.losses, READ_AGAIN_AFTER_MS, MAX_READ_AGAIN_MS), () => void readAgain(image));
  };
  cache.onAbsent((pack) => {
    for (const image of seeded.values()) if (image.packs.has(pack)) readLater(image);
  });

  return {
    async seed(sources: readonly SeedSource[], options: SeedOptions): Promise<SeedReport> {
      const images: SeededSource[] = [];
      const failures: SeedReport['failures'][number][] = [];
      const names = new Set<string>();
      for (const source of sources) {
        const { ref } = source;
        if (names.has(ref)) {
          const message = 'two files have the same name. Rename one of them';
          logger.error('image not seeded: two files have the same name', { image: ref });
          failures.push({ image: ref, code: SAME_NAME, message });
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
      return { images, failures };
    },
  };
}
