import { imageKeyOf } from '@quarry/content';
import type {
  Domain,
  ImageHash,
  ImageReads,
  ImageRecord,
  ImageRef,
  Manifest,
  ManifestId,
  Origin,
  OriginImage,
  OriginRead,
  PackStore,
  ReadTurn,
  Signer,
  SourceKind,
  Swarm,
} from '@quarry/content';
import { isCodedError } from '@quarry/runtime';
import { beginImageFile } from '../file/rebuild-image.ts';
import { ImageError } from '../image-error.ts';
import { ingestFromOrigin } from '../ingest/ingest-from-origin.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { openSharedReadOrFind, type SharedRead } from './await-turn.ts';
import { fetchChunks, prepareFetch, type ChunkFetchProgress, type ChunkFetchReport } from './fetch-chunks.ts';
import { findImage, type FindImageDeps, type FoundManifest } from './find-image.ts';

export interface FetchImageDeps extends FindImageDeps {
  readonly store: PackStore;
  readonly swarm: Swarm;
  /** Signs an image that is ingested from the origin because no host had it. Its own records are always trusted. */
  readonly signer: Signer;
  /** See IngestDeps. */
  readonly compute?: Compute | undefined;
  /**
   * Limits the reads of whole images from the origin: one node for each image, within the cluster's budget. Default: no
   * limit.
   */
  readonly reads?: ImageReads | undefined;
}

export interface FetchImageOptions {
  readonly signal?: AbortSignal | undefined;
  /** Must not throw. */
  readonly onProgress?: ((progress: FetchImageProgress) => void) | undefined;
  /**
   * Called with the manifest before chunks are fetched, and again if a newer version replaces it.
   * If it rejects, so does the fetch. Not called where the image has to be ingested.
   */
  readonly onFound?: ((manifest: Manifest) => Promise<void>) | undefined;
  /** The hash that the image must have. Replaces trust in a publisher, and the origin's description. */
  readonly expectedHash?: ImageHash | undefined;
  /** Manifests not to use: those that turned out wrong. */
  readonly exceptManifests?: ReadonlySet<ManifestId>;
  /** Domain for an ingest, if the origin names no owner. Undefined: nothing is ingested. */
  readonly ingestInto?: Domain | undefined;
  /** Compression of new packs if the image has to be ingested. Default 'off'. */
  readonly encoding?: 'off' | 'zstd' | undefined;
  /** Whether chunks are written directly to their positions in an image file. See `handOverImage`. */
  readonly isForFile?: boolean | undefined;
  /** How long peers are asked before anything else is tried. Default imageDefaults.findPatienceMs. */
  readonly patienceMs?: number;
}

export interface FetchImageProgress {
  readonly phase: 'fetching' | 'ingesting';
  readonly wantedBytes: number;
  /** The part of `wantedBytes` that is in the store now. */
  readonly presentBytes: number;
  /** Bytes received so far. Undefined while the image is ingested. */
  readonly bytesBySource?: ChunkFetchReport['bytesBySource'];
}

export interface FetchImageReport extends ChunkFetchReport {
  readonly imageBytes: number;
  /** `packs`: chunks from all sources. `ingest`: the whole image from the origin, because no host knew its manifest. */
  readonly route: 'packs' | 'ingest';
  readonly durationMs: number;
}

export interface FetchedImage {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  /**
   * The hash that the rebuilt image must have before it is used. Set if the record's publisher is not trusted, or named
   * no hash.
   */
  readonly mustMatch: ImageHash | undefined;
  /** How many other images trusted publishers have under this name. The latest was fetched. */
  readonly rivals?: number;
  readonly report: FetchImageReport;
}

/**
 * Gets all chunks of an image onto this host: from its own packs, from peers, and from the origin last. Chunks that
 * came before an abort or a kill are not fetched again. If no peer knows the image, it is ingested from the origin and
 * published for the next node.
 * @throws ImageError IMAGE_NOT_FOUND, IMAGE_UNTRUSTED, IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_CHUNKS_ABSENT,
 * IMAGE_ORIGIN_DIFFERS, those of ingestImage; the signal's reason
 */
export async function fetchImage(
  deps: FetchImageDeps,
  target: ImageRef | ImageRecord,
  options: FetchImageOptions = {},
): Promise<FetchedImage> {
  const { signal, ingestInto, patienceMs = imageDefaults.findPatienceMs } = options;
  const startedAtMs = deps.clock.now();
  const [ref, record] = typeof target === 'string' ? [target] : [target.ref, target];
  const trust = { publishers: [...deps.trust.publishers, deps.signer.publicKey] };
  const { expectedHash, exceptManifests } = options;
  const findOptions = { signal, expectedHash, exceptManifests, patienceMs, record };
  const { found, described, reason, rivals } = await findImage({ ...deps, trust }, ref, findOptions);
  const { origin } = deps;
  const canIngest = described !== undefined && origin !== undefined && ingestInto !== undefined;
  let whyNot: unknown = reason;
  if (found) {
    try {
      return { ...(await fetchPacks(deps, found, described, startedAtMs, { ...options, patienceMs })), rivals };
    } catch (error) {
      if (isLost(error) && record === undefined) {
        const publishedAfterMs = found.record.publishedAtMs;
        const { found: newer } = await findImage({ ...deps, trust }, ref, { ...findOptions, publishedAfterMs });
        if (newer) return await fetchPacks(deps, newer, described, startedAtMs, { ...options, patienceMs });
      }
      if (!canIngest || !isUnusable(error)) throw error;
      whyNot = error;
    }
  }
  if (!canIngest) throw whyNot;
  const domain = described.domain ?? ingestInto;
  const unusable = new Set([...(exceptManifests ?? []), ...(found ? [found.manifest.id] : [])]);
  const key = deps.reads && imageKeyOf(described);
  let shared: SharedRead | undefined;
  if (deps.reads && key) {
    const look = { ...findOptions, described, exceptManifests: unusable, patienceMs: 0 };
    const isPublished = async (waiting: { readonly signal: AbortSignal }): Promise<boolean> =>
      (await findImage({ ...deps, trust }, ref, { ...look, ...waiting })).found !== undefined;
    shared = await openSharedReadOrFind({ ...deps, reads: deps.reads }, { ...key, domain }, isPublished, { signal });
    if (!shared) return fetchImage(deps, target, { ...options, exceptManifests: unusable });
  }
  deps.logger.info('image read from the origin', {
    image: ref,
    origin: origin.kind,
    why: isCodedError(whyNot) ? whyNot.code : '',
  });
  const read = shared?.read ?? (await deps.reads?.openOriginRead({ signal }));
  const turn = shared?.turn;
  try {
    const ingest = { ...options, turn, read };
    const fetched = await ingestWhole({ ...deps, origin }, described, domain, startedAtMs, ingest);
    turn?.end({ isPublished: true });
    return fetched;
  } finally {
    read?.release();
    turn?.end({ isPublished: false });
  }
}

/**
 * No node has all chunks of this version. Its seeder may have read the image again since, and published a new version.
 */
function isLost(error: unknown): boolean {
  return error instanceof ImageError && error.code === 'IMAGE_CHUNKS_ABSENT';
}

/** Whether the manifest or its packs are missing or wrong, so that another record may help. */
function isUnusable(error: unknown): boolean {
  return error instanceof ImageError && (error.code === 'IMAGE_UNKNOWN_PARTS' || error.code === 'IMAGE_BAD_MANIFEST');
}

async function fetchPacks(
  deps: FetchImageDeps,
  { record, manifest, mustMatch }: FoundManifest,
  described: OriginImage | undefined,
  startedAtMs: number,
  options: FetchImageOptions & { readonly patienceMs: number },
): Promise<FetchedImage> {
  const { store } = deps;
  const { signal, onProgress } = options;
  await options.onFound?.(manifest);
  const lease = store.lease(manifest.packs);
  try {
    const parts = await prepareFetch(deps, { record, manifest }, options);
    // A store that keeps frames would have to decode them.
    if (options.isForFile && options.encoding !== 'zstd')
      await beginImageFile(deps, manifest, parts.descriptorOf, { signal });
    const onFetched = (progress: ChunkFetchProgress): void => onProgress?.({ phase: 'fetching', ...progress });
    const sums = await fetchChunks(deps, { ...parts, described }, { signal, onProgress: onFetched, label: record.ref });
    const { imageBytes } = manifest;
    const durationMs = deps.clock.now() - startedAtMs;
    return { record, manifest, mustMatch, report: { ...sums, imageBytes, route: 'packs', durationMs } };
  } finally {
    lease.release();
  }
}

async function ingestWhole(
  deps: FetchImageDeps & { readonly origin: Origin },
  described: OriginImage,
  domain: Domain,
  startedAtMs: number,
  options: FetchImageOptions & { readonly turn: ReadTurn | undefined; readonly read: OriginRead | undefined },
): Promise<FetchedImage> {
  const { signal, onProgress, expectedHash, encoding, turn, read } = options;
  const { imageBytes } = described;
  const { record, manifest, report } = await ingestFromOrigin(deps, described, {
    domain,
    signal,
    expectedHash,
    encoding,
    read,
    isAwaited: turn !== undefined,
    onProgress({ readBytes, newPacks }) {
      turn?.progress(newPacks);
      onProgress?.({ phase: 'ingesting', wantedBytes: imageBytes, presentBytes: readBytes });
    },
  });
  const bytesBySource: Record<SourceKind, number> = { local: 0, peer: 0, seeder: 0, origin: report.newBytes };
  const wantedBytes = report.newBytes + report.knownBytes;
  const sums = {
    wantedBytes,
    presentBytes: report.knownBytes,
    bytesBySource,
    wireBytesBySource: { ...bytesBySource, origin: report.imageBytes },
    duplicateBytes: 0,
    badChunks: 0,
  };
  const durationMs = deps.clock.now() - startedAtMs;
  return { record, manifest, mustMatch: undefined, report: { ...sums, imageBytes, route: 'ingest', durationMs } };
}
