import type { ImageRef, SignatureReport, SignatureWait } from '@quarry/content';
import { findRawImage, findManifest, findRawImageWhenSigned, type FoundManifest } from '@quarry/download';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import type { Abortable } from '@quarry/runtime';
import { tokensIn } from '../nova-api.ts';
import type { BaseOutlook, DiskOutlook } from '../writer/disk-writer.ts';
import { ObstacleError, slowBecause, slowBySeeder } from '../slow/causes.ts';
import { maxDiskBytesOf } from '../unshelve-obstacle.ts';
import { downloadOf, findObstacle, isStale } from './decide.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { searchInTime, STEPS_PER_STALL, type TimedSteps } from './run-preparation.ts';

const NO_RAW_IMAGE = 'no seeder has made its raw image';
const NO_ACCESS =
  'a seeder has signed it, but has not let this host read it. The seeder must check the token of Nova with Glance first';

/** The client of a download. */
export type Requester = Omit<Parameters<PreparedDisks['plan']>[1], 'signal'>;

export interface DiskPlan {
  readonly image: GlanceImage;
  /** The raw image of the snapshot, as a seeder has signed it. */
  readonly rawImage: FoundManifest;
  readonly instance: string;
  /** The image that the snapshot names as its base image. Undefined unless Glance lets the caller read it. */
  readonly baseImage: GlanceImage | undefined;
}

/**
 * Has the writer move away the disks that failed unshelves have left, and returns what Nova's files show afterwards.
 * Rejects if such a disk may still be in the way of this snapshot.
 */
export async function clearStaleDisks(
  { writer, nova, logger }: PreparerDeps,
  image: GlanceImage,
  { caller }: Requester,
  { step, novaStep }: TimedSteps,
): Promise<DiskOutlook> {
  const download = downloadOf(image);
  const look = (): Promise<DiskOutlook> => step((options) => writer.lookAtDisks(download, options));
  const outlook = await look();
  const clearing = outlook.suspects.map(async (instance) => {
    const isNamed = instance === download.instance;
    // Only the disk of the instance that the snapshot names is in the way without a proof.
    const details = await novaStep(async (options) => await nova?.show(instance, caller, options)).catch(
      (error: unknown) => {
        if (isNamed) throw error;
        return undefined;
      },
    );
    const isLeftOver = isStale(instance, details, download);
    if (isLeftOver === undefined && isNamed) throw new Error('the instance that it names has a disk on this host');
    if (!isLeftOver) return false;
    await novaStep((options) => writer.setAside(instance, tokensIn(caller.headers), options));
    logger.warn('moved away a disk that a failed unshelve has left', { audit: true, instance });
    return true;
  });
  return (await Promise.all(clearing)).includes(true) ? await look() : outlook;
}

/**
 * Finds out how to prepare the disk that Nova is about to create. Rejects with the reason why that is not possible.
 * Nova rebases a disk only in an unshelve, so a disk on the base image is harmful in any other action.
 */
export async function planDisk(
  deps: PreparerDeps,
  image: GlanceImage,
  { caller, client, findAllowed, host }: Requester & Pick<BaseOutlook, 'host'>,
  { signal, novaStep }: Abortable & Pick<TimedSteps, 'novaStep'>,
): Promise<DiskPlan> {
  const { instance = '', baseImage: named } = downloadOf(image);
  const details = await novaStep(async (options) => await deps.nova?.show(instance, caller, options));
  const reason = findObstacle(image, details, host);
  if (reason !== undefined || !details) throw new ObstacleError(slowBecause('snapshot', reason ?? ''));
  const rawImage = await awaitRawImage(deps, image, { client, signal });
  if (rawImage.manifest.imageBytes > maxDiskBytesOf(details))
    throw new ObstacleError(slowBecause('snapshot', 'its disk is larger than that of the flavor'));
  // This comes after the wait, because the host keeps the caller's tokens for an image only for some minutes.
  // Nova would also wait for Glance's answer about the base image, so the plan sets no timeout.
  const baseImage = named === undefined ? undefined : await findAllowed(named as ImageRef, { signal });
  return { image, rawImage, instance, baseImage };
}

/**
 * Finds the raw image of an image. If there is none, it waits while a seeder works towards it.
 * @throws ObstacleError if the seeder has signed the image, and this host gets no raw image; as `Swarm.awaitSignature`
 */
export async function awaitRawImage(
  deps: PreparerDeps,
  image: GlanceImage,
  { client, signal }: Abortable & Pick<SignatureWait, 'client'>,
): Promise<FoundManifest> {
  const found = await searchInTime(deps, () => findRawImage(deps, image, { searchMs: 0, signal }));
  if (found) return found;
  const wait = { client, stallMs: STEPS_PER_STALL * deps.planMs, limitBytesPerSecond: deps.originLimit?.(), signal };
  let report: SignatureReport | undefined;
  const rawImage = await findRawImageWhenSigned(deps, image, { ...wait, onSigned: (signed) => void (report = signed) });
  if (rawImage) return rawImage;
  if (report?.reason) throw new ObstacleError(slowBySeeder(report.obstacle, `${NO_RAW_IMAGE}: ${report.reason}`));
  const file = await findManifest(deps, image, { searchMs: 0, signal });
  throw new ObstacleError(
    file ? slowBySeeder(undefined, NO_RAW_IMAGE) : slowBecause('seeder-settings', NO_ACCESS, 'if-repeated'),
  );
}
