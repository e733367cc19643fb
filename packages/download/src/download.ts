import { rawImageRef, imageKeyOf, possibleRawImageKey, publicScope } from '@quarry/content';
import type { DedupScope, ImageKey, ImageReads, ImageRef, OpenedImage, OriginImage } from '@quarry/content';
import type { ProgressSource, SignatureWait, Swarm } from '@quarry/content';
import { rangeOf } from '@quarry/image';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import { ClusterRead } from './cluster-read.ts';
import { limitedOrigin, type OriginReader } from './direct/limited-origin.ts';
import { Driver, type DriverDeps } from './driver.ts';
import type { FetchListener, ImageFileDeps } from './file/file-port.ts';
import { downloadDefaults, type DownloadTuning } from './options.ts';
import { findImage, type FindImageDeps, type FoundManifest } from './resolving/find-image.ts';
import type { ClusterPort } from './resolver.ts';

export type ManifestDeps = Omit<FindImageDeps, 'origin'>;

export interface DownloadDeps
  extends Omit<ImageFileDeps, 'catalog'>,
    Omit<ManifestDeps, 'swarm' | 'cache'>,
    Pick<DriverDeps, 'originLimit'> {
  readonly swarm: Swarm;
  /** The limit on reads from an origin. A download with an origin needs it. */
  readonly reads?: ImageReads | undefined;
  /** Whether the cache has room for a part of an image of this size, if necessary after eviction. Default: it has. */
  readonly hasSpace?: ((imageBytes: number) => Promise<boolean>) | undefined;
}

export interface OpenOptions
  extends AbortOptions,
    Pick<SignatureWait, 'client'>,
    Pick<FetchListener, 'onCounts'>,
    Pick<DriverDeps, 'onTrouble' | 'cacheLoss'> {
  /** The origin as the caller may read it. The download applies the limit. Default: only the cluster is used. */
  readonly origin?: OriginReader | undefined;
  /** If no seeder has signed the image, ask one to read it, and wait for that. Default: read the origin at once. */
  readonly awaitsSeeder?: boolean | undefined;
  /** Called at once with the source of the download's figures. See `ByteCounter`. */
  readonly follow?: ((source: ProgressSource) => void) | undefined;
  /** Looks for the manifest once. Default: `findManifest`. */
  readonly find?: ((abortOptions: Abortable) => Promise<FoundManifest | undefined>) | undefined;
}

export interface OpenedDownload extends OpenedImage {
  /** Buffers must not be changed. */
  readonly bytes: AsyncIterableIterator<Uint8Array>;
}

export interface Download {
  /**
   * Returns a range of an image from the cache, the swarm or the origin: see `states.ts`. `image` is the origin's
   * current description. Resolves when the first bytes are ready. Fetched chunks, the record and the manifest are kept.
   * @throws ImageError IMAGE_BAD_RANGE, IMAGE_NOT_FOUND, IMAGE_STALLED, IMAGE_ORIGIN_MISMATCH; the
   * origin's errors; without an origin also those of the cache and the swarm; the signal's reason
   */
  open(
    image: OriginImage,
    range: { readonly offset?: number | undefined; readonly length?: number | undefined },
    options?: OpenOptions,
  ): Promise<OpenedDownload>;
}

export function createDownload(deps: DownloadDeps, chosen: Partial<DownloadTuning> = {}): Download {
  const tuning = { ...downloadDefaults, ...chosen };
  const { clock, reads, originLimit } = deps;
  return {
    async open(image, wanted, options = {}) {
      const range = rangeOf(image.imageBytes, wanted);
      const { signal, cacheLoss, onTrouble, onCounts } = options;
      if (options.origin && !reads) throw new TypeError('a download may read an origin only within the limit');
      const origin = options.origin && reads && limitedOrigin(options.origin, reads);
      const key = imageKeyOf(image);
      const find =
        options.find ??
        (async (abortOptions) =>
          key && findManifest(deps, { ...key, dedupScope: image.dedupScope }, { ...abortOptions, searchMs: 0 }));
      const awaitSignature = async (wantedKey: ImageKey, abortOptions: Abortable): Promise<boolean> => {
        // A host that cannot cache the image gains nothing from a seeder.
        if ((await deps.hasSpace?.(image.imageBytes)) === false) return false;
        const wait = { stallMs: tuning.originStallMs, client: options.client, limitBytesPerSecond: originLimit?.() };
        await deps.swarm.awaitSignature(wantedKey, { ...abortOptions, ...wait });
        return true;
      };
      const cluster: ClusterPort = {
        async findSource(at, abortOptions) {
          cacheLoss?.().throwIfAborted();
          const found = await find(abortOptions);
          const rest = { image, origin, tuning, onCounts, range: { from: at, to: range.to } };
          return found && (await ClusterRead.open(deps, found, { ...rest, ...abortOptions }));
        },
        awaitSignature: key && options.awaitsSeeder ? (abortOptions) => awaitSignature(key, abortOptions) : undefined,
      };
      const parts = { cluster, origin, image, clock, tuning, signal, originLimit, cacheLoss, onTrouble };
      const driver = new Driver(parts, range);
      options.follow?.(driver);
      return await openDriver(driver);
    },
  };
}

/** Resolves when the driver has the first bytes. */
export async function openDriver(driver: Driver): Promise<OpenedDownload> {
  async function* read(): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for (let bytes = await driver.next(); bytes; bytes = await driver.next()) yield bytes;
    } finally {
      await driver.close();
    }
  }
  return {
    bytes: await withFirstBlock(read(), () => driver.close()),
    isSigned: driver.source !== undefined,
    isFromCluster: driver.isFromCluster,
    recycle: (bytes) => driver.source?.recycle(bytes),
  };
}

/** Reads the first buffer now. `stop` ends a read that is under way when the caller ends the iteration. */
async function withFirstBlock(
  bytes: AsyncGenerator<Uint8Array, void, undefined>,
  stop: () => Promise<void>,
): Promise<AsyncIterableIterator<Uint8Array>> {
  const ready = [await bytes.next()];
  const iterator: AsyncIterableIterator<Uint8Array> = {
    next: async () => ready.pop() ?? bytes.next(),
    async return() {
      ready.pop();
      await stop();
      return bytes.return();
    },
    [Symbol.asyncIterator]: () => iterator,
  };
  return iterator;
}

/**
 * Finds the signed manifest of the image on this host or at a peer. Records of peers for another domain are ignored.
 * Undefined if no host knows it within `searchMs`.
 */
export async function findManifest(
  deps: ManifestDeps,
  { ref, imageBytes, hash, dedupScope }: ImageKey & { readonly dedupScope: DedupScope | undefined },
  { searchMs, signal }: AbortOptions & { readonly searchMs: number },
): Promise<FoundManifest | undefined> {
  const described: OriginImage = { ref, name: ref, imageBytes, hash, format: undefined, version: hash.value };
  return (await findImage(deps, ref, { signal, searchMs, described, dedupScope })).found;
}

/**
 * Asks the seeders to sign the image and to make its raw image, and finds the raw image then. Undefined: there is none.
 * @throws as `Swarm.awaitSignature`
 */
export async function findRawImageWhenSigned(
  deps: ManifestDeps & { readonly swarm: Pick<Swarm, 'awaitSignature'> },
  image: ImageKey & { readonly dedupScope: DedupScope | undefined },
  wait: SignatureWait,
): Promise<FoundManifest | undefined> {
  const { ref, imageBytes, hash } = image;
  await deps.swarm.awaitSignature({ ref, imageBytes, hash }, { ...wait, awaitsRawImage: true });
  return await findRawImage(deps, image, { signal: wait.signal, searchMs: downloadDefaults.searchMs });
}

/**
 * Finds the raw image that a seeder has signed for exactly this reference, size and hash. With `searchMs: 0`
 * an image without a raw image costs one request to the tracker. The size of the raw image is `manifest.imageBytes`.
 */
export async function findRawImage(
  deps: ManifestDeps,
  image: ImageKey & { readonly dedupScope: DedupScope | undefined },
  options: AbortOptions & { readonly searchMs: number },
): Promise<FoundManifest | undefined> {
  const key = possibleRawImageKey(image);
  return key && (await findManifest(deps, { ...key, dedupScope: image.dedupScope }, options));
}

/** Like `findRawImage`, for a public image of which the caller knows only the reference. Asks the tracker once. */
export async function findPublicRawImage(
  deps: ManifestDeps,
  image: ImageRef,
  { signal }: AbortOptions,
): Promise<FoundManifest | undefined> {
  const ref = rawImageRef(image);
  const finder = { ...deps, origin: undefined };
  const { found } = await findImage(finder, ref, { signal, searchMs: 0, dedupScope: publicScope });
  return found?.manifest.dedupScope === publicScope ? found : undefined;
}
