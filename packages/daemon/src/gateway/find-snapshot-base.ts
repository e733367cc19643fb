/**
 * Decides whether an upload can borrow packs from a private base image. Two independent checks must both pass:
 * - The Nova API identifies the base image. The `base_image_ref` property is never used, because users can set it.
 * - Glance must allow the upload's token to download that image now. A cached key is not permission.
 *
 * Deduplication is only an optimization, so every failure results in a reason rather than an error. If both checks pass
 * but the base image is not signed, a seeder is asked to sign it for later snapshots.
 */
import { imageRef, isGlanceId, packBytes, publicScope } from '@quarry/content';
import type { ImageKey, ImageRef } from '@quarry/content';
import {
  borrowsPacks,
  findPrivateBase,
  findPublicRawImage,
  openImageFile,
  type DownloadDeps,
  type SeederCalls,
} from '@quarry/download';
import type { PendingImage, Uploader } from '@quarry/gateway';
import type { IngestBase } from '@quarry/image';
import { isOnOtherHost, type NovaApi } from '@quarry/nova/host';
import { isShelvedSnapshot, keepsBase } from '@quarry/pins';
import { formatBytes, messageOf, unlessAborted, type Abortable, type Clock } from '@quarry/runtime';

export interface SnapshotBaseDeps extends DownloadDeps, Pick<SeederCalls, 'reportUnsignedBase'> {
  /** Undefined if `nova.url` is not set. */
  readonly nova: Pick<NovaApi, 'show'> | undefined;
  /** Resolves to this host's name in Nova, as reported by the disk writer. */
  readonly findNovaHost: (options: Abortable) => Promise<string | undefined>;
  /** Resolves to this host's `capacityWithBasesBytes`. */
  readonly readReplicaCapacity: () => Promise<number>;
}

/** `reason` is a clause for operators. Both fields are undefined if the upload has no private base image. */
export interface SnapshotBase {
  readonly base?: IngestBase;
  readonly reason?: string;
}

/** Each of the four requests to Glance can wait for a worker during a mass shelve. */
const MAX_WAIT_MS = 240_000;

/**
 * The upload continues into the spool in the meantime, and this function gives up as soon as the upload is blocked.
 * Otherwise it waits for at least `minWaitMs`, and beyond that only while the upload is running, so that it does not
 * delay the offer. Rejects only with the signal's reason.
 */
export async function findSnapshotBase(
  deps: SnapshotBaseDeps,
  image: PendingImage,
  uploader: Uploader,
  { minWaitMs, signal }: Abortable & { readonly minWaitMs: number },
): Promise<SnapshotBase> {
  const { instance } = image;
  if (instance === undefined || !isShelvedSnapshot(image)) return {};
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

  // Users can also set `instance_uuid`, so it must not select an instance whose data this host does not already have.
  progress.waitingFor = 'the disk writer';
  if (shown.hostId !== undefined && isOnOtherHost(shown, (await deps.findNovaHost(options)) ?? ''))
    return { reason: 'Nova reports that its instance is on another host' };

  progress.waitingFor = 'Glance';
  const allowed = await findAllowed(ref, options);
  if (!allowed) return { reason: `image ${ref} is deleted, deactivated, or not available to the user who shelved` };
  if (allowed.dedupScope === publicScope) return {};

  progress.waitingFor = 'the seeders';
  const { imageBytes, hash, dedupScope } = allowed;
  const found = await findPrivateBase(deps, allowed, options);
  const secret = found?.record.secret;
  if (!found || !secret) return await requestSignature(deps, { ref, imageBytes, hash });
  const key = { ref, imageBytes, hash, dedupScope, secret };
  const borrows = await borrowsPacks(deps, key, found, options);
  if (borrows) return { reason: `image ${ref} itself borrows chunks from another image` };
  await using file = openImageFile(deps, found);
  const descriptorOf = await file.describe(undefined, options);
  const baseBytes = found.manifest.packs.reduce((sum, pack) => sum + packBytes(descriptorOf(pack)), 0);
  const tooLarge = await checkSize(deps, ref, baseBytes);
  if (tooLarge) return tooLarge;
  // The seeder makes the final check. It may only be offline, but if it has lost the manifest, it must sign again.
  if (borrows === undefined) deps.reportUnsignedBase({ ref, imageBytes, hash });
  return { base: { key, manifest: found.manifest } };
}

async function requestSignature(deps: SnapshotBaseDeps, key: ImageKey): Promise<SnapshotBase> {
  const tooLarge = await checkSize(deps, key.ref, key.imageBytes);
  if (tooLarge) return tooLarge;
  deps.reportUnsignedBase(key);
  return {
    reason: `image ${key.ref} is not signed yet. A seeder was asked to sign it for later snapshots, which it does unless the image was purged`,
  };
}

/** A replica does not pin a very large base image, so the borrowed chunks could be evicted from every host. */
async function checkSize(deps: SnapshotBaseDeps, ref: ImageRef, baseBytes: number): Promise<SnapshotBase | undefined> {
  if (keepsBase(baseBytes, await deps.readReplicaCapacity())) return undefined;
  return {
    reason: `image ${ref} (${formatBytes(baseBytes)}) exceeds half of this host's replica capacity. Raise cache.maxBytes`,
  };
}

function startDeadline(clock: Clock, minWaitMs: number, overdue: Uploader['overdue']): Abortable & Disposable {
  const expired = new AbortController();
  const expire = (): void => expired.abort(new Error('the search for the base image timed out'));
  void overdue.then((cause) => (cause === 'blocked' ? expire() : undefined));
  const cancels = [
    clock.after(minWaitMs, () => void overdue.then(expire)),
    clock.after(Math.max(minWaitMs, MAX_WAIT_MS), expire),
  ];
  return { signal: expired.signal, [Symbol.dispose]: () => cancels.forEach((cancel) => cancel()) };
}
