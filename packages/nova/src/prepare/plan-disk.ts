import type { SignatureReport, SignatureWait } from '@quarry/content';
import { findRawImage, findManifest, findRawImageWhenSigned, type FoundManifest } from '@quarry/download';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import type { Abortable } from '@quarry/runtime';
import { tokensIn } from '../nova-api.ts';
import type { DiskInspection } from '../writer/disk-writer.ts';
import { ObstacleError, slowBecause, slowByDisk, slowBySeeder } from '../slow/causes.ts';
import { maxDiskBytesOf } from '../unshelve-obstacle.ts';
import { downloadOf, findObstacle, isStale } from './decide.ts';
import type { HostProbes } from './host-probes.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { searchInTime, STEPS_PER_STALL, type TimedSteps } from './run-preparation.ts';

const NO_RAW_IMAGE = 'no seeder has created the raw image';
const NO_ACCESS =
  "a seeder has signed the image, but has not authorized this host to read it. The seeder must first verify Nova's token with Glance";

/** The client that requested a download. */
export type Requester = Omit<Parameters<PreparedDisks['plan']>[1], 'signal'>;

/** The request for which a disk is planned, together with the helpers that inspect this host. */
export interface DiskQuery extends Abortable {
  readonly image: GlanceImage;
  readonly requester: Requester;
  readonly probes: HostProbes;
  readonly steps: TimedSteps;
}

export interface DiskPlan {
  readonly image: GlanceImage;
  /** The snapshot's raw image, signed by a seeder. */
  readonly rawImage: FoundManifest;
  readonly instance: string;
  /** The base image that the snapshot lists. Undefined unless Glance allows the caller to read it. */
  readonly baseImage: GlanceImage | undefined;
}

/**
 * Has the disk writer move aside any stale disks left by failed unshelves, and returns the state of Nova's files
 * afterwards. Rejects if Nova might still boot such a disk instead of this snapshot.
 */
export async function clearStaleDisks(
  { writer, logger }: Pick<PreparerDeps, 'writer' | 'logger'>,
  { image, requester: { caller }, probes, steps: { step, novaStep } }: DiskQuery,
): Promise<DiskInspection> {
  const download = downloadOf(image);
  const inspection = await step(probes.inspectDisks);
  const clearing = inspection.suspects.map(async (instance) => {
    const isNamed = instance === download.instance;
    // Without confirmation from Nova, only the disk of the instance that the snapshot refers to is treated as a risk.
    // Failed queries about other instances are ignored.
    const details = await novaStep((options) => probes.showInstance(instance, options)).catch((error: unknown) => {
      if (isNamed) throw error;
      return undefined;
    });
    const isLeftOver = isStale(instance, details, download);
    if (isLeftOver === undefined && isNamed)
      throw new Error('the instance that the snapshot refers to already has a disk on this host');
    if (!isLeftOver) return false;
    await novaStep((options) => writer.setAside(instance, tokensIn(caller.headers), options));
    logger.warn('moved aside a stale disk left by a failed unshelve', { audit: true, instance });
    return true;
  });
  return (await Promise.all(clearing)).includes(true) ? await step(probes.inspectDisks) : inspection;
}

/**
 * Plans the disk that Nova is about to create, or rejects with the reason why it cannot be prepared. The Nova API must
 * confirm that this is an unshelve, because Nova rebases the disk only in an unshelve. In any other action, the disk
 * would wrongly stay backed by the base image.
 */
export async function planDisk(
  deps: PreparerDeps,
  { image, requester: { client }, probes, steps: { novaStep }, signal }: DiskQuery,
  host: string,
): Promise<Omit<DiskPlan, 'baseImage'>> {
  const { instance = '' } = downloadOf(image);
  const details = await novaStep((options) => probes.showInstance(instance, options));
  const reason = findObstacle(image, details, host);
  if (reason !== undefined || !details) throw new ObstacleError(slowByDisk(image, reason ?? ''));
  const rawImage = await awaitRawImage(deps, image, { client, signal });
  if (rawImage.manifest.imageBytes > maxDiskBytesOf(details))
    throw new ObstacleError({
      ...slowBecause('snapshot', "the snapshot's disk is larger than the flavor's root disk"),
      fix: "Resize the instance to a flavor with a larger root disk. Until then, this affects all of the instance's snapshots.",
    });
  return { image, rawImage, instance };
}

/**
 * Finds the raw image of an image. If there is none yet, waits for as long as a seeder is making progress on it.
 * @throws ObstacleError if the seeder has signed the image but this host cannot obtain a raw image; the same errors as
 *   `Swarm.awaitSignature`
 */
export async function awaitRawImage(
  deps: PreparerDeps,
  image: GlanceImage,
  { client, signal }: Abortable & Pick<SignatureWait, 'client'>,
): Promise<FoundManifest> {
  const found = await searchInTime(deps, () => findRawImage(deps, image, { searchMs: 0, signal }));
  if (found) return found;
  const wait = { client, stallMs: STEPS_PER_STALL * deps.planMs, signal };
  let report: SignatureReport | undefined;
  const rawImage = await findRawImageWhenSigned(deps, image, { ...wait, onSigned: (signed) => void (report = signed) });
  if (rawImage) return rawImage;
  if (report?.reason) throw new ObstacleError(slowBySeeder(report.obstacle, `${NO_RAW_IMAGE}: ${report.reason}`));
  const file = await findManifest(deps, image, { searchMs: 0, signal });
  throw new ObstacleError(
    file ? slowBySeeder(undefined, NO_RAW_IMAGE) : slowBecause('seeder-settings', NO_ACCESS, 'if-repeated'),
  );
}
