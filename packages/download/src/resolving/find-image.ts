import { fixed64k, isRawImage } from '@quarry/content';
import type { DedupScope, ImageCatalog, ImageRecord, ImageRef, Manifest, Origin, OriginImage } from '@quarry/content';
import type { PackCache, Swarm } from '@quarry/content';
import { errorCode, messageOf, type Clock, type Logger, type Random } from '@quarry/runtime';
import { ImageError } from '@quarry/image';
import { isCurrent, isTrusted, rivalsOf, usableRecords, type Expectation, type Trust } from './usable-records.ts';

export interface FindImageDeps {
  readonly cache: Pick<PackCache, 'present'>;
  readonly catalog: ImageCatalog;
  readonly swarm: Pick<Swarm, 'findRecords' | 'findManifest'>;
  readonly origin?: Origin | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly trust: Trust;
}

export interface FindImageOptions extends Pick<Expectation, 'publishedAfterMs'> {
  readonly signal?: AbortSignal | undefined;
  readonly searchMs: number;
  /** The description of the image, if the caller knows it for certain. Then the origin is not asked. */
  readonly described?: OriginImage | undefined;
  /** Ignore records of peers for other domains: they could show the image to the wrong users. Default: any domain. */
  readonly dedupScope?: DedupScope | undefined;
  /** A record that the caller has already. Only its manifest is found. */
  readonly record?: ImageRecord | undefined;
}

/** The result of the search for an image. */
export interface FoundImage {
  /** Undefined: only the origin may have the image. */
  readonly found: FoundManifest | undefined;
  /** The origin's description. Undefined if there is no origin, or it does not answer. */
  readonly described: OriginImage | undefined;
  /** How many other images the seeders have under this name. The latest was chosen. */
  readonly rivals: number;
  /** Why `found` is undefined. */
  readonly reason: ImageError | undefined;
}

/** A manifest, and the record with which a seeder has signed it. */
export interface FoundManifest {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

/** Gets the current description from the origin, then a signed record and its manifest from this host or a peer. */
export async function findImage(deps: FindImageDeps, ref: ImageRef, options: FindImageOptions): Promise<FoundImage> {
  const { cache, catalog, swarm, trust } = deps;
  const { signal, searchMs, publishedAfterMs, record } = options;
  const { described, error } = options.described
    ? { described: options.described, error: undefined }
    : await describe(deps, ref, signal);
  const expected = { ref, imageBytes: described?.imageBytes, hash: described?.hash, publishedAfterMs };
  const here = record ? [record] : await catalog.findRecords(ref, { signal });

  // A local record with the origin's hash is current. If its packs are gone, peers may have another manifest.
  const [certain] = record || described?.hash ? usableRecords(here, trust, expected) : [];
  const known = certain && (await catalog.findManifest(certain.manifest, { signal }));
  if (certain && known && fits(certain, known) && (record || known.packs.every((pack) => cache.present(pack))))
    return { found: { record: certain, manifest: known }, described, rivals: 0, reason: undefined };

  let seen = here;
  const secret = record && usableRecords([record], trust, { ref })[0]?.secret;
  const request = async (): Promise<FoundManifest | undefined> => {
    const { imageBytes, hash, dedupScope } = record ?? {
      ...expected,
      dedupScope: options.dedupScope ?? described?.dedupScope,
    };
    const there = await swarm.findRecords(ref, { signal, imageBytes, hash, dedupScope, ...(secret && { secret }) });
    if (!record)
      seen = [...here, ...there.filter((other) => other.dedupScope === (options.dedupScope ?? other.dedupScope))];
    return await findManifestOf(deps, usableRecords(seen, trust, expected), signal);
  };
  const found = await retryUntilFound(deps, request, { signal, searchMs });
  if (!found) return { found, described, rivals: 0, reason: reasonFor(deps, seen, expected, error) };
  return { found, described, rivals: noteRivals(deps, ref, usableRecords(seen, trust, expected)), reason: undefined };
}

function noteRivals({ logger }: FindImageDeps, image: ImageRef, records: readonly ImageRecord[]): number {
  const publishers = rivalsOf(records).map(({ publisher }) => hexOf(publisher));
  if (publishers.length > 0)
    logger.warn('several seeders publish an image with this name. The latest one is used', { image, publishers });
  return publishers.length;
}

async function findManifestOf(
  { catalog, swarm, logger }: FindImageDeps,
  records: readonly ImageRecord[],
  signal: AbortSignal | undefined,
): Promise<FoundManifest | undefined> {
  for (const record of records) {
    const manifest =
      (await catalog.findManifest(record.manifest, { signal })) ??
      (await swarm.findManifest(record.manifest, { signal }));
    if (!manifest) continue;
    if (fits(record, manifest)) return { record, manifest };
    logger.warn('image record does not match its manifest', { image: record.ref, manifest: manifest.id });
  }
  return undefined;
}

export function fits(record: ImageRecord, manifest: Manifest): boolean {
  if (isRawImage(record.ref))
    return record.dedupScope === manifest.dedupScope && manifest.chunker.name === fixed64k.name && !manifest.hash;
  const sameHash =
    record.hash === undefined || manifest.hash === undefined || record.hash.value === manifest.hash.value;
  return record.imageBytes === manifest.imageBytes && record.dedupScope === manifest.dedupScope && sameHash;
}

/** Returns the error of the origin instead of throwing it: it only matters if no peer has the image. */
async function describe(
  { origin, logger }: FindImageDeps,
  ref: ImageRef,
  signal: AbortSignal | undefined,
): Promise<{ readonly described: OriginImage | undefined; readonly error: unknown }> {
  if (!origin) return { described: undefined, error: undefined };
  try {
    return { described: await origin.describe(ref, { signal }), error: undefined };
  } catch (error) {
    if (signal?.aborted) throw error;
    logger.info('cannot get the metadata of an image from the origin', {
      image: ref,
      origin: origin.kind,
      code: errorCode(error),
    });
    return { described: undefined, error };
  }
}

function reasonFor(
  { trust }: FindImageDeps,
  seen: readonly ImageRecord[],
  expected: Expectation,
  cause: unknown,
): ImageError {
  const { ref } = expected;
  const manifests = usableRecords(seen, trust, expected).map(({ manifest }) => manifest);
  if (manifests.length > 0) {
    const message = `no connected host has the manifest of image ${ref}. Try again when more hosts are running`;
    return new ImageError('IMAGE_UNKNOWN_LAYOUT', message, { details: { ref, manifests }, cause, canRetry: true });
  }
  if (seen.some((record) => !isTrusted(trust, record) && isCurrent(record, expected)))
    return new ImageError('IMAGE_UNTRUSTED', `no seeder of this cluster has signed image ${ref}`, {
      details: { ref },
      cause,
    });
  const stale = seen.filter((record) => !isCurrent(record, { ...expected, publishedAfterMs: undefined })).length;
  const known =
    stale > 0 ? `only an earlier version of image ${ref} exists` : `no host in the cluster has image ${ref}`;
  const origin = cause === undefined ? '' : `. The origin answered: ${messageOf(cause)}`;
  return new ImageError('IMAGE_NOT_FOUND', `${known}${origin}`, {
    details: { ref, staleRecords: stale },
    cause,
    canRetry: true,
  });
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex');
}

/** Maximum pause between two requests to peers. Each pause is random, and at least half as long. */
const MAX_PAUSE_MS = 500;

/**
 * Asks peers until one answers or the time is over. A node that has just started has no peers yet. If every such node
 * turned to the origin at once, it would be overloaded.
 */
export async function retryUntilFound<T>(
  deps: { readonly clock: Clock; readonly random: Random },
  request: () => Promise<T | undefined>,
  options: { readonly searchMs: number; readonly signal?: AbortSignal | undefined },
): Promise<T | undefined> {
  const { clock, random } = deps;
  const giveUpAtMs = clock.now() + options.searchMs;
  for (;;) {
    options.signal?.throwIfAborted();
    const answer = await request();
    const leftMs = giveUpAtMs - clock.now();
    if (answer !== undefined || leftMs <= 0) return answer;
    const pauseMs = MAX_PAUSE_MS * (0.5 + random.next() / 2);
    await clock.sleep(Math.min(pauseMs, leftMs), { signal: options.signal });
  }
}
