import {
  createManifestBuilder,
  ownPacksOf,
  rawImageRef,
  publicScope,
  refuseRawImageName,
  saltSeed,
  signImageRecord,
} from '@quarry/content';
import type {
  ImageCatalog,
  ImageHash,
  ImageRecord,
  ImageRef,
  Manifest,
  PackId,
  PackCache,
  Signer,
} from '@quarry/content';
import { errorCode, messageOf, type Clock, type Logger, type AbortOptions } from '@quarry/runtime';
import { ImageError, cacheFailure } from '../image-error.ts';
import { filterUnusedPacks } from '../remove-image.ts';
import { createCompute, threadsForIngest, type Compute } from '../threads/compute.ts';
import { createImageHasher } from '../threads/image-hasher.ts';
import { ChunkPacker } from './chunk-packer.ts';
import { chunkImage, sizeMismatch } from './chunk-image.ts';
import type { ImageSource, IngestBase, IngestReport } from './ingest-port.ts';
import { countIngest } from './ingest-share.ts';
import { makeEndable } from './source-blocks.ts';

export interface IngestDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Worker threads that hash the chunks. By default, the ingest creates its own and closes them when it finishes. */
  readonly compute?: Compute | undefined;
}

export interface IngestOptions {
  readonly signal?: AbortSignal | undefined;
  /** Called once per batch (about 4 MiB). Must not throw. */
  readonly onProgress?: ((progress: IngestProgress) => void) | undefined;
  /** Whether to sync the data to disk before publishing the image. Default: true. */
  readonly isDurable?: boolean;
  /**
   * Called after the entire image has been cached and hashed, but before it is published. If it rejects, the ingest
   * rejects with the same error and removes the image's new data.
   */
  readonly confirm?: (() => Promise<void>) | undefined;
  /**
   * Whether to delete new packs after any failure, not just when `confirm` rejects. Use this for images that the caller
   * may not have been authorized to read. Default: false, so that a retry can reuse the packs.
   */
  readonly discardOnFailure?: boolean | undefined;
  /**
   * Public packs whose descriptors are cached here and whose chunks are on another host. The image can refer to these
   * chunks even if this host does not have them, so the caller must ensure that some host retains them.
   */
  readonly remotePacks?: ReadonlySet<PackId> | undefined;
  /**
   * A private image whose own packs this private image can borrow. The caller must have checked that the uploader is
   * allowed to download it. When the ingest finishes, the cache holds every borrowed chunk.
   */
  readonly base?: IngestBase | undefined;
}

export interface IngestProgress {
  readonly readBytes: number;
  readonly imageBytes: number | undefined;
  readonly newBytes: number;
}

export interface IngestResult {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly report: IngestReport;
}

/**
 * Chunks an image, writes its new chunks to new packs, and publishes the manifest and a signed record. Given the same
 * image and the same existing packs, the new packs and the manifest are identical.
 *
 * On failure, nothing is published and the source is closed by calling `return`. Packs that were already finished stay
 * in the cache as orphans until they are evicted or reused by a retry, unless `confirm` rejected or `discardOnFailure`
 * is set.
 * @throws ImageError IMAGE_SOURCE_FAILED, IMAGE_SIZE_MISMATCH, IMAGE_HASH_MISMATCH, IMAGE_TOO_LARGE, IMAGE_NO_SPACE,
 *   IMAGE_CACHE_FAILED, IMAGE_THREAD_FAILED; the signal's reason
 */
export async function ingestImage(
  deps: IngestDeps,
  source: ImageSource,
  options: IngestOptions = {},
): Promise<IngestResult> {
  const { cache, catalog, signer, clock, logger } = deps;
  const { signal, onProgress, remotePacks, base } = options;
  const startedAtMs = clock.now();
  using _counted = countIngest();
  const reading = makeEndable(source.bytes);
  checkHashes(source, signer);
  const algorithm = source.expectedHash?.algorithm ?? source.hash;
  const seed = source.dedupScope === publicScope ? undefined : await saltSeed(signer, source);
  const earlierPacks = seed && (await findEarlierPacks(catalog, source, { signal }));
  const compute = deps.compute ?? createCompute({ maxThreads: threadsForIngest() });
  const packOptions = { dedupScope: source.dedupScope, seed, earlierPacks, remotePacks, base, signal };
  const packer = new ChunkPacker({ cache, compute }, packOptions);
  const onBatch = (readBytes: number): void =>
    onProgress?.({ readBytes, imageBytes: source.imageBytes, newBytes: packer.newBytes });
  const hasher = algorithm === undefined ? undefined : createImageHasher(algorithm, source.imageBytes);
  let isRefused = false;
  try {
    const chunkOptions = { signal, hasher, onBatch };
    const { imageBytes, chunker } = await chunkImage(compute, { ...source, bytes: reading }, packer, chunkOptions);
    const computedHash = await hasher?.finish();
    checkSize(source, imageBytes);
    checkHash(source, computedHash);
    await packer.flush();
    const statedHash = await source.statedHash?.(imageBytes);
    if (computedHash) checkHash({ ref: source.ref, expectedHash: statedHash }, computedHash);
    const hash = statedHash ?? computedHash;
    const privateBase = base && { key: base.key, packs: new Set(ownPacksOf(base.manifest)) };
    const builder = createManifestBuilder({ dedupScope: source.dedupScope, chunker, hash, privateBase });
    const { newPacks, ...sums } = await packer.finish(builder);
    const manifest = builder.build();
    const record = await signImageRecord(
      {
        ref: source.ref,
        dedupScope: source.dedupScope,
        imageBytes: source.rawImageOf?.imageBytes ?? imageBytes,
        hash: source.rawImageOf?.hash ?? hash,
        manifest: manifest.id,
        publishedAtMs: await nextPublishTime(catalog, source.ref, clock),
      },
      signer,
    );
    signal?.throwIfAborted();
    // The chunks must be on disk before their manifest is published.
    const syncing = (options.isDurable ?? true) ? cache.sync() : Promise.resolve();
    syncing.catch(() => {}); // awaited below, unless `confirm` fails
    await options.confirm?.().catch((error: unknown) => {
      isRefused = true;
      throw error;
    });
    try {
      await syncing;
      await catalog.putManifest(manifest, { signal });
      await catalog.putRecord(record, { signal });
      await restoreSharedPacks(cache, manifest);
    } catch (error) {
      throw cacheFailure(`publishing image ${source.ref}`, error, signal);
    }
    const report = { imageBytes, ...sums, newPacks, chunker: chunker.name, durationMs: clock.now() - startedAtMs };
    logger.info('image ingested', { image: source.ref, manifest: manifest.id, ...report });
    return { record, manifest, report };
  } catch (error) {
    await packer.discard();
    reading.end();
    if (isRefused || options.discardOnFailure) {
      packer.release();
      await discardNew(deps, packer.newPacks);
    }
    throw error;
  } finally {
    packer.release();
    await hasher?.discard();
    if (!deps.compute) await compute.close();
  }
}

/**
 * Returns the private packs that this host already has for the same image, such as a seeder's replica of a snapshot.
 * Reusing them means that other hosts with those packs remain usable as sources. The hash must match, because the name
 * may previously have belonged to a different image. A raw image can use the packs of its original image, because the
 * same key grants access to both.
 */
async function findEarlierPacks(
  catalog: ImageCatalog,
  source: ImageSource,
  abortOptions: AbortOptions,
): Promise<Set<PackId>> {
  const { dedupScope, rawImageOf } = source;
  const [ref, expectedHash] = rawImageOf ? [rawImageOf.ref, rawImageOf.hash] : [source.ref, source.expectedHash];
  const packs = new Set<PackId>();
  for (const record of expectedHash ? await catalog.findRecords(ref, abortOptions) : []) {
    if (record.dedupScope !== dedupScope || record.hash?.value !== expectedHash?.value) continue;
    const manifest = await catalog.findManifest(record.manifest, abortOptions);
    // Check the manifest's hash too, because any host can sign a record that points to another image's manifest.
    if (manifest && manifest.hash?.value === expectedHash?.value)
      for (const pack of ownPacksOf(manifest)) packs.add(pack);
  }
  return packs;
}

/** A record dated more than a year ahead is forged or corrupt, and must not block new records. */
const MAX_AHEAD_MS = 365 * 24 * 3_600_000;

/**
 * Returns a publication time that is later than that of all known records. The latest record wins, so an old version
 * would otherwise stay in use if it was published while this host's or another seeder's clock ran ahead.
 */
export async function nextPublishTime(catalog: ImageCatalog, ref: ImageRef, clock: Clock): Promise<number> {
  const nowMs = Math.floor(clock.wallMs());
  const known = (await catalog.findRecords(ref)).map(({ publishedAtMs }) => publishedAtMs);
  return Math.max(nowMs, ...known.filter((atMs) => atMs < nowMs + MAX_AHEAD_MS).map((atMs) => atMs + 1));
}

/**
 * Re-adds shared packs that were discarded because another image was removed during this ingest. The ingest's reference
 * has preserved their data.
 */
export async function restoreSharedPacks(cache: PackCache, { packs }: Manifest): Promise<void> {
  for (const pack of packs) {
    const descriptor = cache.present(pack) ? undefined : await cache.findPack(pack);
    if (descriptor) await cache.addPack(descriptor);
  }
}

/** Deletes the new packs, except those that another image has started to use. */
async function discardNew({ cache, catalog, logger }: IngestDeps, packs: readonly PackId[]): Promise<void> {
  try {
    if (packs.length > 0) await cache.discard(await filterUnusedPacks(catalog, packs));
  } catch (error) {
    logger.warn('could not delete the data of an incomplete image; a later periodic cleanup will delete it', {
      packs: packs.length,
      error: errorCode(error) ?? messageOf(error),
    });
  }
}

function checkHashes({ ref, expectedHash, hash, statedHash, rawImageOf }: ImageSource, signer: Signer): void {
  if (statedHash && signer.authority && !hash)
    throw new TypeError(`refusing to sign ${ref} with the cluster key without verifying its hash`);
  if (!rawImageOf) refuseRawImageName(ref);
  if (rawImageOf && (ref !== rawImageRef(rawImageOf.ref) || expectedHash || hash))
    throw new TypeError(
      `the raw image of ${rawImageOf.ref} must use the reference ${rawImageRef(rawImageOf.ref)} and must not have a hash`,
    );
  if (expectedHash && hash && expectedHash.algorithm !== hash) {
    throw new TypeError(`cannot compute a ${hash} hash, because the expected hash uses ${expectedHash.algorithm}`);
  }
}

function checkSize(source: ImageSource, imageBytes: number): void {
  const expected = source.imageBytes ?? imageBytes;
  if (expected !== imageBytes) throw sizeMismatch(source, expected, `${imageBytes}`);
}

function checkHash(
  { ref, expectedHash }: Pick<ImageSource, 'ref' | 'expectedHash'>,
  hash: ImageHash | undefined,
): void {
  if (expectedHash === undefined || expectedHash.value === hash?.value) return;
  const message = `image ${ref} has the ${expectedHash.algorithm} hash ${hash?.value} instead of ${expectedHash.value}: the image has changed or was corrupted in transit`;
  throw new ImageError('IMAGE_HASH_MISMATCH', message, {
    details: { ref, algorithm: expectedHash.algorithm, expected: expectedHash.value, actual: hash?.value },
    canRetry: true,
  });
}
