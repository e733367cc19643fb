import { imageKeyOf, isGuestView } from '@quarry/content';
import type { Domain, ImageRecord, ImageRef, Manifest, OriginImage } from '@quarry/content';
import { ingestImage, type IngestDeps } from '@quarry/image';
import { errorCode, type AbortOptions } from '@quarry/runtime';
import { createDownload, findManifest, type DownloadDeps } from './download.ts';
import { downloadDefaults } from './options.ts';
import { findImage, type FindImageDeps, type FoundManifest } from './resolving/find-image.ts';
import { NO_BYTES, totalOf, type ChunkCounts } from './swarming/fetch-chunks.ts';

/** The signer signs an image that this host cuts itself. On a node that record is only an offer to the seeders. */
export type FetchImageDeps = DownloadDeps & IngestDeps & Pick<FindImageDeps, 'origin'>;

/** After these errors of a signed manifest, the image can still be read from the origin. */
const UNUSABLE = new Set<string | undefined>(['IMAGE_UNKNOWN_PARTS', 'IMAGE_BAD_MANIFEST']);

export interface FetchImageOptions {
  readonly signal?: AbortSignal | undefined;
  /** Must not throw. */
  readonly onProgress?: ((progress: FetchImageProgress) => void) | undefined;
  /**
   * Called with the manifest before chunks are fetched, and again if a newer version replaces it.
   * If it rejects, so does the fetch. Not called where the image has to be ingested.
   */
  readonly onFound?: ((manifest: Manifest) => Promise<void>) | undefined;
  /** Domain for an ingest, if the origin names no owner. Undefined: nothing is ingested. */
  readonly ingestInto?: Domain | undefined;
  /** Compression of new packs if the image has to be ingested. Default 'off'. */
  readonly encoding?: 'off' | 'zstd' | undefined;
  /** How long peers are asked before anything else is tried. Default downloadDefaults.searchMs. */
  readonly searchMs?: number;
}

export interface FetchImageProgress {
  readonly phase: 'fetching' | 'ingesting';
  readonly wantedBytes: number;
  /** The part of `wantedBytes` that is in the store now. */
  readonly presentBytes: number;
  /** Bytes received so far. Undefined while the image is ingested. */
  readonly bytesBySource?: ChunkCounts['bytesBySource'];
}

export interface FetchImageReport extends Readonly<ChunkCounts> {
  readonly imageBytes: number;
  /** `packs`: chunks from all sources. `ingest`: the whole image from the origin, because no seeder has signed it. */
  readonly route: 'packs' | 'ingest';
}

export interface FetchedImage extends FoundManifest {
  /** How many other images the seeders have under this name. The latest was fetched. */
  readonly rivals?: number;
  readonly report: FetchImageReport;
}

/**
 * Downloads an image into the store by its name. Chunks that came before an abort or a kill are not fetched again. If
 * no seeder signs the image, it is ingested from the origin.
 * @throws ImageError IMAGE_NOT_FOUND, IMAGE_UNTRUSTED, IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_CHUNKS_ABSENT,
 * IMAGE_ORIGIN_DIFFERS, those of ingestImage; the signal's reason
 */
export async function fetchImage(
  deps: FetchImageDeps,
  target: ImageRef | ImageRecord,
  options: FetchImageOptions = {},
): Promise<FetchedImage> {
  const { signal, searchMs = downloadDefaults.searchMs } = options;
  const record = typeof target === 'string' ? undefined : target;
  const ref = typeof target === 'string' ? target : target.ref;
  const finder = { ...deps, origin: isGuestView(ref) ? undefined : deps.origin };
  const search = { signal, searchMs, record };
  const { found: known, described, reason, rivals } = await findImage(finder, ref, search);
  const domain = options.ingestInto && (described?.domain ?? options.ingestInto);
  const fromOrigin = described && domain ? () => ingest(deps, { ...described, domain }, options) : undefined;
  const found = known ?? (described && (await findWhenSigned(deps, described, { signal })));
  if (!found && fromOrigin) return await fromOrigin();
  if (!found) throw reason;

  try {
    return { ...(await fetchManifest(deps, found, described, options)), rivals };
  } catch (error) {
    if (fromOrigin && UNUSABLE.has(errorCode(error))) return await fromOrigin();
    if (errorCode(error) !== 'IMAGE_CHUNKS_ABSENT' || record) throw error;
    // No node has all chunks of this version. Its seeder may have read the image again, and published a new version.
    const { found: newer } = await findImage(finder, ref, { ...search, publishedAfterMs: found.record.publishedAtMs });
    if (!newer) throw error;
    return { ...(await fetchManifest(deps, newer, described, options)), rivals };
  }
}

/** Asks the seeders to sign the image, and finds its manifest then. Undefined if no seeder signs it. */
export async function findWhenSigned(
  deps: Parameters<typeof findManifest>[0] & { readonly swarm: Pick<DownloadDeps['swarm'], 'awaitSignature'> },
  image: Pick<OriginImage, 'ref' | 'imageBytes' | 'hash' | 'domain'>,
  { signal }: AbortOptions,
): Promise<FoundManifest | undefined> {
  const key = imageKeyOf(image);
  if (!key) return undefined;
  const { originStallMs: stallMs, searchMs } = downloadDefaults;
  try {
    await deps.swarm.awaitSignature(key, { signal, stallMs });
  } catch (error) {
    if (errorCode(error) === 'SWARM_NOT_SIGNED') return undefined;
    throw error;
  }
  return await findManifest(deps, { ...key, domain: image.domain }, { signal, searchMs });
}

async function fetchManifest(
  deps: FetchImageDeps,
  found: FoundManifest,
  described: OriginImage | undefined,
  { signal, onProgress, onFound, searchMs = downloadDefaults.searchMs }: FetchImageOptions,
): Promise<FetchedImage> {
  await onFound?.(found.manifest);
  const { ref } = found.record;
  const { imageBytes } = found.manifest;
  const image = described ?? { ref, name: ref, imageBytes, hash: undefined, format: undefined, version: '' };
  let counts: ChunkCounts | undefined;
  const onCounts = (latest: ChunkCounts): void => {
    counts = latest;
    const { wantedBytes, presentBytes, bytesBySource } = latest;
    onProgress?.({
      phase: 'fetching',
      wantedBytes,
      presentBytes: presentBytes + totalOf(bytesBySource),
      bytesBySource,
    });
  };
  const origin = described && deps.origin;
  const download = createDownload(deps, { searchMs });
  const opened = await download.open(image, {}, { origin, signal, find: async () => found, into: 'store', onCounts });
  for await (const _ of opened.bytes);
  if (!counts) throw new TypeError('a download into the store counts its chunks');
  return { ...found, report: { ...counts, imageBytes, route: 'packs' } };
}

async function ingest(
  deps: FetchImageDeps,
  image: OriginImage & { readonly domain: Domain },
  { signal, onProgress, encoding }: FetchImageOptions,
): Promise<FetchedImage> {
  const { ref, domain, imageBytes, hash } = image;
  deps.logger.info('image read from the origin', { image: ref, origin: deps.origin?.kind });
  const { bytes } = await createDownload(deps).open(
    image,
    {},
    { origin: deps.origin, signal, find: async () => undefined },
  );
  try {
    const source = { ref, domain, bytes, imageBytes, expectedHash: hash };
    const { record, manifest, report } = await ingestImage(deps, source, {
      signal,
      encoding,
      onProgress: ({ readBytes }) =>
        onProgress?.({ phase: 'ingesting', wantedBytes: imageBytes, presentBytes: readBytes }),
    });
    const { newBytes, knownBytes: presentBytes } = report;
    const sums = { wantedBytes: newBytes + presentBytes, presentBytes, badChunks: 0, imageBytes };
    const bytesBySource = { ...NO_BYTES, origin: newBytes };
    const counts = { ...sums, bytesBySource, wireBytesBySource: { ...NO_BYTES, origin: imageBytes } };
    return { record, manifest, report: { ...counts, route: 'ingest' } };
  } finally {
    await bytes.return?.();
  }
}
