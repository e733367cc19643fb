import { rawImageRef, imageKeyOf, possibleRawImageKey, publicScope } from '@quarry/content';
import type { DedupScope, ImageKey, OriginReadLimiter, ImageRef, OpenedImage, OriginImage } from '@quarry/content';
import type { PrivateBaseKey, ProgressSource, SignatureWait, Swarm } from '@quarry/content';
import { rangeOf } from '@quarry/image';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import { ClusterRead } from './cluster-read.ts';
import { limitedOrigin, type OriginReader } from './direct/limited-origin.ts';
import { Driver, type DriverDeps } from './driver.ts';
import type { FetchListener, ImageFileDeps } from './file/file-port.ts';
import { downloadDefaults, type DownloadTuning } from './options.ts';
import { findImage, type FindImageDeps, type FindImageOptions, type FoundManifest } from './resolving/find-image.ts';
import type { ClusterPort } from './resolver.ts';

export type ManifestDeps = Omit<FindImageDeps, 'origin'>;
type SearchOptions = Pick<FindImageOptions, 'searchMs' | 'secret' | 'isScopeRequired' | 'signal'>;

export interface DownloadDeps
  extends Omit<ImageFileDeps, 'catalog'>,
    Omit<ManifestDeps, 'swarm' | 'cache'>,
    Pick<DriverDeps, 'originLimit'> {
  readonly swarm: Swarm;
  /** The limiter for origin reads. Required for downloads that have an origin. */
  readonly reads?: OriginReadLimiter | undefined;
  /**
   * Whether the cache has space for part of an image of this size, after eviction if necessary. Default: always true.
   */
  readonly hasSpace?: ((imageBytes: number) => Promise<boolean>) | undefined;
}

export interface OpenOptions
  extends AbortOptions,
    Pick<SignatureWait, 'client'>,
    Pick<FetchListener, 'onCounts'>,
    Pick<DriverDeps, 'onProblem' | 'cacheLoss'> {
  /**
   * The origin, accessed with the caller's permissions. The download applies the rate limit. Default: use only the
   * cluster.
   */
  readonly origin?: OriginReader | undefined;
  /**
   * If the image is not signed yet, asks a seeder to read it and waits for the signature. Default: read from the origin
   * immediately.
   */
  readonly awaitsSeeder?: boolean | undefined;
  /** Called immediately with the source of the download's progress statistics. See `ByteCounter`. */
  readonly follow?: ((source: ProgressSource) => void) | undefined;
  /** Performs a single manifest lookup. Default: `findManifest`. */
  readonly find?: ((abortOptions: Abortable) => Promise<FoundManifest | undefined>) | undefined;
}

export interface OpenedDownload extends OpenedImage {
  /** The caller must not modify the buffers. */
  readonly bytes: AsyncIterableIterator<Uint8Array>;
}

export interface Download {
  /**
   * Opens a range of an image for reading from the cache, the swarm or the origin (see `states.ts`), and resolves once
   * the first bytes are available. `image` is the origin's current metadata. Fetched chunks, the image record and the
   * manifest are stored on this host.
   * @throws ImageError IMAGE_BAD_RANGE, IMAGE_NOT_FOUND, IMAGE_STALLED, IMAGE_ORIGIN_MISMATCH; the origin's errors;
   *   cache and swarm errors if there is no origin; the signal's reason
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
      const { signal, cacheLoss, onProblem, onCounts } = options;
      if (options.origin && !reads) throw new TypeError('a download with an origin requires the origin rate limiter');
      const origin = options.origin && reads && limitedOrigin(options.origin, reads);
      const key = imageKeyOf(image);
      const find =
        options.find ??
        (async (abortOptions) =>
          key && findManifest(deps, { ...key, dedupScope: image.dedupScope }, { ...abortOptions, searchMs: 0 }));
      const awaitSignature = async (wantedKey: ImageKey, abortOptions: Abortable): Promise<boolean> => {
        // Waiting for a seeder is pointless if this host has no space to cache the image.
        if ((await deps.hasSpace?.(image.imageBytes)) === false) return false;
        const wait = { stallMs: tuning.originStallMs, client: options.client };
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
      const parts = { cluster, origin, image, clock, tuning, signal, originLimit, cacheLoss, onProblem };
      const driver = new Driver(parts, range);
      options.follow?.(driver);
      return await openDriver(driver);
    },
  };
}

/** Wraps a driver as an opened download. Resolves once the first bytes are available. */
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

/** Reads the first buffer eagerly. If the caller ends the iteration early, `stop` cancels any read in progress. */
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
 * Finds the signed manifest of an image, locally or on a peer. Peer records for a different dedup scope are ignored.
 * Returns undefined if no host provides the manifest within `searchMs`.
 */
export async function findManifest(
  deps: ManifestDeps,
  { ref, imageBytes, hash, dedupScope }: ImageKey & { readonly dedupScope: DedupScope | undefined },
  { searchMs, secret, isScopeRequired, signal }: SearchOptions,
): Promise<FoundManifest | undefined> {
  const described: OriginImage = { ref, name: ref, imageBytes, hash, format: undefined, version: hash.value };
  return (await findImage(deps, ref, { signal, searchMs, described, dedupScope, secret, isScopeRequired })).found;
}

/**
 * Asks the seeders to sign the image and build its raw image, and then looks up the raw image. Returns undefined if the
 * image has no raw image.
 * @throws the errors of `Swarm.awaitSignature`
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
 * Finds the raw image that a seeder has signed for exactly this reference, size and hash. With `searchMs: 0`, looking
 * up an image that has no raw image costs one tracker request. The raw image's size is `manifest.imageBytes`.
 */
export async function findRawImage(
  deps: ManifestDeps,
  image: ImageKey & { readonly dedupScope: DedupScope | undefined },
  options: SearchOptions,
): Promise<FoundManifest | undefined> {
  const key = possibleRawImageKey(image);
  return key && (await findManifest(deps, { ...key, dedupScope: image.dedupScope }, options));
}

/** Like `findRawImage`, but for a public image that the caller knows only by reference. Sends one tracker query. */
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

/**
 * Finds the manifest that snapshots of a private image deduplicate against: that of its raw image, or else that of its
 * file. Uses only what is already signed, so it never makes a seeder read from the Glance store.
 */
export async function findPrivateBase(
  deps: ManifestDeps,
  image: ImageKey & { readonly dedupScope: DedupScope; readonly secret?: Uint8Array },
  { signal }: AbortOptions,
): Promise<FoundManifest | undefined> {
  const options = { searchMs: 0, secret: image.secret, isScopeRequired: true, signal };
  return (await findRawImage(deps, image, options)) ?? (await findManifest(deps, image, options));
}

/**
 * Whether a private image borrows packs, or undefined if no host provides the manifest of its file. `base` is the result
 * of `findPrivateBase`. Both manifests count, because the raw image omits borrowed qcow2 tables, and continues to borrow
 * after the file has been signed again from the Glance store.
 */
export async function borrowsPacks(
  deps: ManifestDeps,
  key: PrivateBaseKey,
  base: FoundManifest,
  { signal }: AbortOptions,
): Promise<boolean | undefined> {
  if (base.manifest.privateBase) return true;
  const file = await findManifest(deps, key, { searchMs: 0, secret: key.secret, isScopeRequired: true, signal });
  return file && file.manifest.privateBase !== undefined;
}
