/**
 * Decides whether an upload can borrow packs from a private base image. Two independent checks must both pass:
 * - The Nova API identifies the base image. The `base_image_ref` property is never used, because users can set it.
 * - Glance must allow the upload's token to download that image now. A cached key is not permission.
 *
 * Deduplication is only an optimization, so every failure results in a reason rather than an error.
 */
import { imageRef, isGlanceId, publicScope } from '@quarry/content';
import type { ImageRef } from '@quarry/content';
import { findPrivateBase, findPublicRawImage, openImageFile, type DownloadDeps } from '@quarry/download';
import type { PendingImage, Uploader } from '@quarry/gateway';
import type { IngestBase } from '@quarry/image';
import type { NovaApi } from '@quarry/nova/host';
import { isShelvedName } from '@quarry/pins';
import { messageOf, unlessAborted, type Abortable, type Clock } from '@quarry/runtime';

export interface SnapshotBaseDeps extends DownloadDeps {
  /** Undefined if `nova.url` is not set. */
  readonly nova: Pick<NovaApi, 'show'> | undefined;
}

/** `reason` is a clause for operators. Both fields are undefined if the upload has no private base image. */
export interface SnapshotBase {
  readonly base?: IngestBase;
  readonly reason?: string;
}

/** Each of the four requests to Glance can wait for a worker during a mass shelve. */
const MAX_WAIT_MS = 240_000;

/**
 * The upload continues into the spool in the meantime. This function waits for at least `minWaitMs`, and beyond that
 * only while the upload is running freely, so that it delays neither the upload nor the offer of a large snapshot.
 * Rejects only with the signal's reason.
 */
export async function findSnapshotBase(
  deps: SnapshotBaseDeps,
  image: PendingImage,
  uploader: Uploader,
  { minWaitMs, signal }: Abortable & { readonly minWaitMs: number },
): Promise<SnapshotBase> {
  const { instance, name = '', dedupScope } = image;
  if (instance === undefined || !isShelvedName(name) || dedupScope === publicScope) return {};
  using deadline = startDeadline(deps.clock, minWaitMs, uploader.overdue);
  const options = { signal: AbortSignal.any([signal, deadline.signal]) };
  const progress = { waitingFor: 'the Nova API' };
  try {
    return await unlessAborted(lookUp(deps, { ...image, instance }, uploader, progress, options), options);
  } catch (error) {
    signal.throwIfAborted();
    if (deadline.signal.aborted) return { reason: `${progress.waitingFor} did not respond in time` };
    return { reason: `a request to ${progress.waitingFor} failed: ${messageOf(error)}` };
  }
}

async function lookUp(
  deps: SnapshotBaseDeps,
  { instance, baseImage: claimedBase }: PendingImage & { readonly instance: string },
  { caller, findAllowed }: Uploader,
  progress: { waitingFor: string },
  options: Abortable,
): Promise<SnapshotBase> {
  const isPublic = async (ref: ImageRef): Promise<boolean> => {
    progress.waitingFor = 'the seeders';
    return (await findPublicRawImage(deps, ref, options)) !== undefined;
  };
  if (!deps.nova) {
    if (claimedBase && (await isPublic(claimedBase))) return {};
    return { reason: 'nova.url is not set on this host. Run "quarry join --fast-unshelve"' };
  }

  const shown = await deps.nova.show(instance, caller, options);
  if (!shown?.taskState?.startsWith('shelving'))
    return { reason: 'Nova does not report that its instance is shelving' };
  if (shown.image === undefined || !isGlanceId(shown.image))
    return { reason: 'Nova reports no image for its instance' };
  const ref = imageRef(shown.image);
  // Checking this first saves two requests to Glance for every instance of a public image.
  if (await isPublic(ref)) return {};

  progress.waitingFor = 'Glance';
  const allowed = await findAllowed(ref, options);
  if (!allowed) return { reason: `image ${ref} is deleted, deactivated, or not available to the user who shelved` };
  if (allowed.dedupScope === publicScope) return {};

  progress.waitingFor = 'the seeders';
  const found = await findPrivateBase(deps, allowed, options);
  const secret = found?.record.secret;
  if (!found || !secret) return { reason: `no connected host has a signed manifest of image ${ref}` };
  await using file = openImageFile(deps, found);
  await file.describe(undefined, options);
  const { imageBytes, hash, dedupScope } = allowed;
  return { base: { key: { ref, imageBytes, hash, dedupScope, secret }, manifest: found.manifest } };
}

function startDeadline(clock: Clock, minWaitMs: number, overdue: Promise<void>): Abortable & Disposable {
  const expired = new AbortController();
  const expire = (): void => expired.abort(new Error('the search for the base image timed out'));
  const cancels = [
    clock.after(minWaitMs, () => void overdue.then(expire)),
    clock.after(Math.max(minWaitMs, MAX_WAIT_MS), expire),
  ];
  return { signal: expired.signal, [Symbol.dispose]: () => cancels.forEach((cancel) => cancel()) };
}
