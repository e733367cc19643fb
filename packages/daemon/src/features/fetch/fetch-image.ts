/** The client side of `startFetch`: reads an image from the local daemon, verifies its hash, and writes it out. */
import { randomBytes } from 'node:crypto';
import type { ImageHash } from '@quarry/content';
import { createImageHasher, ImageError } from '@quarry/image';
import { codesOf, messageOf, unlessAborted, type Abortable, type AbortOptions } from '@quarry/runtime';
import type { Progressing, ReadyImage, ServedImage } from '../../common/call-types.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import { endFetch, startFetch } from '../../control/control-api.ts';
import type { ControlClient } from '../../control/control-client.ts';
import { ControlError } from '../../control/control-error.ts';
import { parseImageHash } from '../../images/image-names.ts';
import { cloneImage } from './clone-image.ts';
import { openImageTarget, type ImageTarget } from './image-target.ts';
import { readData, type FetchAddress } from './read-data.ts';

export interface FetchRequest {
  /** Image name, ID or ID prefix. */
  readonly image: string;
  /** Path of a regular file, or `-` for standard output. */
  readonly destination: string;
  readonly overwrite?: boolean | undefined;
  /** Verify the hash of the entire image even if a seeder has signed it. */
  readonly checkHash?: boolean | undefined;
  /** Expected hash of the image, as `sha512:<hex>`. */
  readonly expectedHash?: string | undefined;
}

export interface FetchToFileReport extends ServedImage {
  readonly destination: string;
  /**
   * Whether the hash of the entire image was verified. The chunks of a signed image are always verified individually.
   */
  readonly isHashChecked: boolean;
}

const ID_BYTES = 16;

/**
 * Downloads an image to its destination. A file is moved to its final name only once it is complete and verified.
 * `client` must be connected to the daemon's Unix socket.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE, IMAGE_HASH_MISMATCH;
 *   DaemonError DAEMON_BAD_REQUEST; ControlError; the signal's reason
 */
export async function fetchImage(
  client: ControlClient,
  request: FetchRequest,
  { signal, onProgress }: AbortOptions & Progressing = {},
): Promise<FetchToFileReport> {
  const { socketPath } = client;
  if (socketPath === undefined)
    throw new TypeError("fetching an image requires a connection to the daemon's Unix socket");
  const { image, destination } = request;
  const expected = request.expectedHash === undefined ? undefined : parseImageHash(request.expectedHash);
  const target = await openImageTarget(destination, { mayOverwrite: request.overwrite === true, writeOut });
  const id = randomBytes(ID_BYTES).toString('hex');
  const failed = new AbortController();
  const working = { signal: signal ? AbortSignal.any([signal, failed.signal]) : failed.signal };
  /**
   * Reports a failure to the daemon before the connection closes. If the failure was caused by the daemon, `startFetch`
   * is left to reject with the daemon's own error, which is more informative.
   */
  const fail = async (error: unknown): Promise<void> => {
    const failure = { id, code: codesOf(error)[0] ?? 'failed', message: messageOf(error) };
    // If this call also fails, the caller still receives the original error.
    const isSent = await client.call(endFetch, failure, working).then(
      () => true,
      () => false,
    );
    if (!isSent || !(error instanceof ControlError)) failed.abort(error);
  };
  let isHashChecked = false;
  const copy = async (ready: ReadyImage): Promise<void> => {
    working.signal.throwIfAborted();
    const wanted = expected ?? (request.checkHash === true ? knownHash(ready) : undefined);
    const { cacheDevice, imageBytes } = ready;
    const address = { socketPath, id };
    // A hash must cover the very bytes that are written, so they then have to pass through this process.
    const isCloned =
      wanted === undefined &&
      ready.isSigned &&
      cacheDevice !== undefined &&
      (await target.tryClone(cacheDevice, (file) => cloneImage(client, address, { file, imageBytes }, working)));
    if (!isCloned) isHashChecked = await copyImage(address, ready, target, { ...working, wanted });
    await client.call(endFetch, { id }, working);
  };
  try {
    const served = await client.call(
      startFetch,
      { id, image },
      {
        ...working,
        onProgress,
        onFound: (size) => target.onFound(size).catch(fail),
        onReady: (ready) => void copy(ready).catch(fail),
      },
    );
    await target.finish({ signal });
    return { ...served, destination, isHashChecked };
  } catch (error) {
    working.signal.throwIfAborted();
    throw error;
  } finally {
    failed.abort(new Error('the download has ended'));
    await target.discard();
  }
}

function knownHash({ image, hash }: ReadyImage): ImageHash {
  if (hash) return hash;
  const message = `the hash of image ${image} is unknown. Specify it with --expect-hash, or omit --check-hash. Quarry verifies every chunk either way`;
  throw new DaemonError('DAEMON_BAD_REQUEST', message);
}

/**
 * Copies the image to `target` and resolves to whether a hash was verified. `wanted` is the hash that the user asked to
 * verify.
 */
async function copyImage(
  address: FetchAddress,
  ready: ReadyImage,
  target: ImageTarget,
  { wanted, signal }: Abortable & { readonly wanted: ImageHash | undefined },
): Promise<boolean> {
  const hash = wanted ?? (ready.isSigned ? undefined : ready.hash);
  // Writes to standard output cannot be undone, so the image is read twice: once to verify it and once to write it.
  const isCheckedFirst = wanted !== undefined && !target.isTemporary;
  if (isCheckedFirst) await readChecked(address, ready, { hash, signal, onData: async () => {} });
  const isVerified = isCheckedFirst && ready.isSigned;
  await readChecked(address, ready, { hash: isVerified ? undefined : hash, signal, onData: target.onData });
  return hash !== undefined;
}

async function readChecked(
  address: FetchAddress,
  ready: ReadyImage,
  { hash, signal, onData }: Abortable & Pick<ImageTarget, 'onData'> & { readonly hash: ImageHash | undefined },
): Promise<void> {
  const hasher = hash && createImageHasher(hash.algorithm, ready.imageBytes);
  let hashedBytes = 0;
  try {
    for await (const { bytes, offset } of readData(address, ready.dataRanges, { signal })) {
      if (offset > hashedBytes) await hasher?.updateZeros(offset - hashedBytes);
      await hasher?.update(bytes);
      hashedBytes = offset + bytes.length;
      signal.throwIfAborted();
      await onData(bytes, offset);
    }
    if (!hasher) return;
    await hasher.updateZeros(ready.imageBytes - hashedBytes);
    const { value: actual } = await unlessAborted(hasher.finish(), { signal });
    if (actual === hash.value) return;
    const message = `${hash.algorithm} hash mismatch for image ${ready.image}: expected ${hash.value}, got ${actual}`;
    const details = { image: ready.image, algorithm: hash.algorithm, expected: hash.value, actual };
    throw new ImageError('IMAGE_HASH_MISMATCH', message, { details });
  } finally {
    await hasher?.discard();
  }
}

function writeOut(bytes: Uint8Array): Promise<void> {
  return new Promise((resolve, reject) => process.stdout.write(bytes, (error) => (error ? reject(error) : resolve())));
}
