import type {
  Domain,
  ImageHash,
  ImageKey,
  ImageRecord,
  Manifest,
  ManifestId,
  OpenedImage,
  Origin,
  OriginImage,
  PackStore,
  Signer,
  Swarm,
} from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import { findImage, type FindImageDeps, type FoundManifest } from '../fetch/find-image.ts';
import { ImageError } from '../image-error.ts';
import { rangeOf } from '../image-steps.ts';
import { imageDefaults } from '../options.ts';
import type { Compute } from '../threads/compute.ts';
import { createImageHasher, type ImageHasher } from '../threads/image-hasher.ts';
import { streamImage, type ImageStream } from './stream-image.ts';

export interface OpenImageDeps extends Omit<FindImageDeps, 'origin'> {
  readonly store: PackStore;
  readonly swarm: Swarm;
  /** This node's own records are always trusted. */
  readonly signer: Pick<Signer, 'publicKey'>;
  /** Manifests that this host found to be wrong. `openImage` skips them, and adds those that it finds. */
  readonly wrongManifests?: Set<ManifestId> | undefined;
  /** Threads that read and hash chunks if the reader recycles its buffers. Default: the calling thread. */
  readonly compute?: Pick<Compute, 'read' | 'blocks'> | undefined;
}

/** The image as the origin described it to this caller just now. */
export interface OpenTarget extends ImageKey {
  /** Records of peers for another domain are passed over. */
  readonly domain: Domain;
}

export interface OpenImageOptions {
  readonly signal?: AbortSignal | undefined;
  /** First byte; default 0. */
  readonly offset?: number | undefined;
  /** Default: to the image's end. */
  readonly length?: number | undefined;
  /** The source of chunks that no peer sends in time. Requires `described`. */
  readonly origin?: Origin | undefined;
  readonly described?: OriginImage | undefined;
  /** See imageDefaults. */
  readonly stallMs?: number | undefined;
  /** How long peers are asked for a record, manifest or descriptor. Default imageDefaults.findPatienceMs. */
  readonly patienceMs?: number | undefined;
  /** How long peers are asked for the record and the manifest. Default: `patienceMs`. */
  readonly findPatienceMs?: number | undefined;
  /**
   * If no trusted publisher vouches for the image, read and hash all of it before `openImage` resolves. Default: the
   * hash is checked while the caller reads, so a wrong image breaks off at its end.
   */
  readonly isHashedFirst?: boolean | undefined;
  /** Called as chunks arrive, in whatever order; must not throw. */
  readonly onProgress?: (() => void) | undefined;
}

export interface StreamedImage extends Required<OpenedImage> {
  /**
   * Exactly the requested bytes, in order. Each chunk is hashed before any of it is returned, in buffers of 1 byte to 1
   * MiB that must not be changed. Can be read once. Ending the iteration or aborting the signal ends all work. @throws
   * IMAGE_STALLED, IMAGE_HASH_MISMATCH, …
   */
  readonly bytes: AsyncGenerator<Uint8Array, void, undefined>;
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

/**
 * An image as a stream that begins with the chunks on this host while the others are fetched. Resolves when the first
 * bytes are ready, and rejects on any error before that. Undefined if no trusted host knows the manifest: then the
 * image can only be read whole from its origin. Fetched chunks, the record and the manifest are kept; a record is
 * deleted if the image has another hash.
 * @throws ImageError IMAGE_BAD_RANGE, IMAGE_UNKNOWN_PARTS, IMAGE_BAD_MANIFEST, IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD,
 * IMAGE_STALLED, IMAGE_HASH_MISMATCH, IMAGE_STORE_FAILED, IMAGE_NO_SPACE; the signal's reason
 */
export async function openImage(
  deps: OpenImageDeps,
  target: OpenTarget,
  options: OpenImageOptions = {},
): Promise<StreamedImage | undefined> {
  const { signal, patienceMs = imageDefaults.findPatienceMs, stallMs = imageDefaults.stallMs } = options;
  const range = rangeOf(target.imageBytes, options);
  const found = await findManifest(deps, target, { patienceMs: options.findPatienceMs ?? patienceMs, signal });
  if (!found) return undefined;
  const { record, manifest, mustMatch } = found;
  const isWhole = range.from === 0 && range.to === target.imageBytes;
  const unproven = mustMatch && !(await isVerified(deps, manifest.id, mustMatch)) ? mustMatch : undefined;
  if (unproven && !isWhole) return undefined;
  const described = options.described && isOf(target, options.described) ? options.described : undefined;
  const source = options.origin && described && { origin: options.origin, described };
  const { onProgress } = options;
  const openStream = (): ImageStream =>
    streamImage(deps, found, { range, source, patienceMs, stallMs, signal, onProgress });
  const check = ({ bytes }: ImageStream, expected: ImageHash): AsyncGenerator<Uint8Array, void, undefined> =>
    hashGate(bytes, createImageHasher(expected.algorithm), (hash) => judge(deps, found, expected, hash));
  let stream = openStream();
  /** The stream that brought the image here. */
  const arriving = stream;
  if (unproven && options.isHashedFirst) {
    for await (const bytes of check(arriving, unproven)) {
      arriving.recycle(bytes);
      onProgress?.();
    }
    stream = openStream();
  }
  const isProvenLast = unproven !== undefined && stream === arriving;
  const checked = isProvenLast ? check(stream, unproven) : stream.bytes;
  const first = await checked.next(); // an error ends the stream
  let isFirst = true;
  const bytes: AsyncGenerator<Uint8Array, void, undefined> = {
    next() {
      if (!isFirst) return checked.next();
      isFirst = false;
      return Promise.resolve(first);
    },
    return() {
      isFirst = false;
      stream.stop();
      return checked.return();
    },
    throw(error) {
      isFirst = false;
      stream.stop();
      return checked.throw(error);
    },
    [Symbol.asyncIterator]: () => bytes,
    [Symbol.asyncDispose]: async () => void (await bytes.return()),
  };
  return {
    bytes,
    record,
    manifest,
    isProvenLast,
    bytesBySource: () => arriving.bytesBySource(),
    moves: () => stream.moves(),
    recycle: (done) => stream.recycle(done),
  };
}

/** Limits the memory. Only an attacker sends more wrong manifests than this. */
const MAX_WRONG_MANIFESTS = 1000;

/**
 * Finds a record and a manifest of the image on this host or at a peer. Asks peers for at most `patienceMs`. Undefined
 * if no host knows them. The manifest may be wrong unless `mustMatch` is undefined.
 */
export async function findManifest(
  deps: OpenImageDeps,
  target: OpenTarget,
  { patienceMs, signal }: { readonly patienceMs: number; readonly signal?: AbortSignal | undefined },
): Promise<FoundManifest | undefined> {
  const { ref, imageBytes, hash, domain } = target;
  const described: OriginImage = { ref, name: ref, imageBytes, hash, format: undefined, version: hash.value };
  const trust = { publishers: [...deps.trust.publishers, deps.signer.publicKey] };
  const findOptions = { signal, patienceMs, exceptManifests: deps.wrongManifests, described, domain };
  const { found } = await findImage({ ...deps, trust }, ref, findOptions);
  return found;
}

/** Whether the origin describes the very image that was asked for: it may have been replaced in between. */
function isOf(target: OpenTarget, { imageBytes, hash }: OriginImage): boolean {
  return imageBytes === target.imageBytes && (hash === undefined || isSame(hash, target.hash));
}

function isSame(a: ImageHash, b: ImageHash): boolean {
  return a.algorithm === b.algorithm && a.value === b.value;
}

async function isVerified({ catalog, logger }: OpenImageDeps, id: ManifestId, hash: ImageHash): Promise<boolean> {
  try {
    const verified = await catalog.findVerified(id);
    return verified !== undefined && isSame(verified, hash);
  } catch (error) {
    logger.warn('cannot read which images were verified before', { manifest: id, error: messageOf(error) });
    return false;
  }
}

async function judge(
  { catalog, logger, wrongManifests }: OpenImageDeps,
  { record, manifest }: FoundManifest,
  expected: ImageHash,
  actual: ImageHash,
): Promise<void> {
  const { ref } = record;
  const unnoted = (error: unknown): void => {
    logger.warn('could not save the hash of the image', { image: ref, error: messageOf(error) });
  };
  if (isSame(actual, expected)) return catalog.markVerified(manifest.id, actual).catch(unnoted);
  if ((wrongManifests?.size ?? 0) >= MAX_WRONG_MANIFESTS) wrongManifests?.clear();
  wrongManifests?.add(manifest.id);
  await catalog.removeRecords(ref, { where: (other) => other.manifest === manifest.id }).catch(unnoted);
  const publisher = Buffer.from(record.publisher).toString('hex');
  const message = `image ${ref} from manifest ${manifest.id} has the ${expected.algorithm} hash ${actual.value} instead of ${expected.value}: its publisher ${publisher} published a wrong manifest`;
  throw new ImageError('IMAGE_HASH_MISMATCH', message, {
    details: { ref, manifest: manifest.id, publisher, expected: expected.value, actual: actual.value },
  });
}

/**
 * Passes an image on and hashes it. The last buffer is held back until `judge` has checked the hash of the whole. If it
 * throws, the last bytes are not passed on. Ends the hasher.
 */
async function* hashGate(
  image: AsyncIterable<Uint8Array>,
  hasher: ImageHasher,
  judge: (hash: ImageHash) => Promise<void>,
): AsyncGenerator<Uint8Array, void, undefined> {
  let held: Uint8Array | undefined;
  try {
    for await (const bytes of image) {
      await hasher.update(bytes);
      if (held) yield held;
      held = bytes;
    }
    await judge(await hasher.finish());
    if (held) yield held;
  } finally {
    await hasher.discard();
  }
}
