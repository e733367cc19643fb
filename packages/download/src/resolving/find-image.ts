import { fixed64k, isRawImage } from '@quarry/content';
import type { DedupScope, ImageCatalog, ImageRecord, ImageRef, Manifest, Origin, OriginImage } from '@quarry/content';
import type { PackCache, Swarm } from '@quarry/content';
import { errorCode, messageOf, type Clock, type Logger, type Random } from '@quarry/runtime';
import { ImageError } from '@quarry/image';
import {
  isCurrent,
  isTrusted,
  conflictingRecords,
  usableRecords,
  type Expectation,
  type Trust,
} from './usable-records.ts';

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
  /** The image's metadata, if the caller already has an authoritative version. The origin is then not queried. */
  readonly described?: OriginImage | undefined;
  /** If set, peer records of other dedup scopes are ignored, because they could expose the image to the wrong users. */
  readonly dedupScope?: DedupScope | undefined;
  /** Whether to ignore local records of other dedup scopes too, such as one from before the image changed owner. */
  readonly isScopeRequired?: boolean | undefined;
  /** A record that the caller already has, in which case only its manifest is looked up. */
  readonly record?: ImageRecord | undefined;
  /** The secret of a private image, if the caller already has it. Otherwise it is requested from a seeder. */
  readonly secret?: Uint8Array | undefined;
}

export interface FoundImage {
  /** Undefined if the image is not available from the cluster, which leaves only the origin. */
  readonly found: FoundManifest | undefined;
  /** The origin's metadata for the image. Undefined if there is no origin or it did not respond. */
  readonly described: OriginImage | undefined;
  /** Number of other images that seeders publish under the same name. The newest image was chosen. */
  readonly nameConflicts: number;
  /** Why `found` is undefined. */
  readonly reason: ImageError | undefined;
}

/** A manifest together with the image record in which a seeder signed it. */
export interface FoundManifest {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

/**
 * Queries the origin for the image's current metadata, and then finds a matching signed record and its manifest,
 * locally or on a peer.
 */
export async function findImage(deps: FindImageDeps, ref: ImageRef, options: FindImageOptions): Promise<FoundImage> {
  const { cache, catalog, swarm, trust } = deps;
  const { signal, searchMs, publishedAfterMs, record } = options;
  const { described, error } = options.described
    ? { described: options.described, error: undefined }
    : await describe(deps, ref, signal);
  const expected = { ref, imageBytes: described?.imageBytes, hash: described?.hash, publishedAfterMs };
  const local = record ? [record] : await catalog.findRecords(ref, { signal });
  const here = local.filter(({ dedupScope }) => !options.isScopeRequired || dedupScope === options.dedupScope);

  // A local record that matches the origin's hash is current. If its packs are no longer cached, query the peers
  // anyway, because they may have a different manifest.
  const [certain] = record || described?.hash ? usableRecords(here, trust, expected) : [];
  const known = certain && (await catalog.findManifest(certain.manifest, { signal }));
  if (
    certain &&
    known &&
    matchesManifest(certain, known) &&
    (record || known.packs.every((pack) => cache.present(pack)))
  )
    return { found: { record: certain, manifest: known }, described, nameConflicts: 0, reason: undefined };

  let seen = here;
  const secret = record ? usableRecords([record], trust, { ref })[0]?.secret : options.secret;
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
  if (!found) return { found, described, nameConflicts: 0, reason: reasonFor(deps, seen, expected, error) };
  return {
    found,
    described,
    nameConflicts: logConflicts(deps, ref, usableRecords(seen, trust, expected)),
    reason: undefined,
  };
}

function logConflicts({ logger }: FindImageDeps, image: ImageRef, records: readonly ImageRecord[]): number {
  const publishers = conflictingRecords(records).map(({ publisher }) => hexOf(publisher));
  if (publishers.length > 0)
    logger.warn('several seeders publish an image with this name; using the newest one', { image, publishers });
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
    if (matchesManifest(record, manifest)) return { record, manifest };
    logger.warn('image record does not match its manifest', { image: record.ref, manifest: manifest.id });
  }
  return undefined;
}

export function matchesManifest(record: ImageRecord, manifest: Manifest): boolean {
  if (isRawImage(record.ref))
    return record.dedupScope === manifest.dedupScope && manifest.chunker.name === fixed64k.name && !manifest.hash;
  const sameHash =
    record.hash === undefined || manifest.hash === undefined || record.hash.value === manifest.hash.value;
  return record.imageBytes === manifest.imageBytes && record.dedupScope === manifest.dedupScope && sameHash;
}

/**
 * Queries the origin for an image's metadata. An error is returned instead of thrown, because a failed origin only
 * matters if no peer has the image.
 */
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
    logger.info('cannot read image metadata from the origin', {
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
  const origin = cause === undefined ? '' : `. The origin responded: ${messageOf(cause)}`;
  return new ImageError('IMAGE_NOT_FOUND', `${known}${origin}`, {
    details: { ref, staleRecords: stale },
    cause,
    canRetry: true,
  });
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex');
}

/** Maximum delay between requests to peers. Each delay is jittered between half of this value and the full value. */
const MAX_PAUSE_MS = 500;

/**
 * Repeats a request to peers until it returns a result or `searchMs` has elapsed. A node that has just started has no
 * peers yet, and if all such nodes fell back to the origin immediately, they would overload it.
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
