/** Decides what Quarry can prepare for one download: a disk, only a base file, or nothing. */
import { join, resolve } from 'node:path';
import { findRawImage, type FoundManifest } from '@quarry/download';
import type { GlanceImage } from '@quarry/gateway';
import type { Abortable } from '@quarry/runtime';
import type { RecentFailures } from '../recent-failures.ts';
import type { PlanTrace } from '../slow/decide-cause.ts';
import { refusedBySetting, type BaseInspection, type DiskInspection } from '../writer/disk-writer.ts';
import { downloadOf, findBaseObstacle } from './decide.ts';
import type { Declines } from './declines.ts';
import type { DownloadClaims } from './download-claims.ts';
import { clearStaleDisks, planDisk, type DiskPlan, type DiskQuery } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';
import { searchInTime } from './run-preparation.ts';

export interface Planner {
  readonly deps: PreparerDeps;
  readonly claims: DownloadClaims;
  readonly declines: Declines;
  /** Images whose preparation made a Nova action fail. Nova downloads them as usual, so that a retry succeeds. */
  readonly failures: RecentFailures;
}

/** One metadata request for which Quarry tries to make a plan. */
interface Attempt extends DiskQuery {
  /** The current step timeout, which grows with the load on this host. */
  readonly timeoutMs: () => number;
  /** Collects the facts from which `quarry explain` derives the cause of a slow unshelve. */
  readonly trace: PlanTrace;
}

interface BaseFilePlan {
  readonly kind: 'base-file';
  readonly image: GlanceImage;
  readonly rawImage: FoundManifest;
  /** Why the base file must be whole. Undefined if it can be lazy. */
  readonly lazyObstacle: string | undefined;
}

interface UnshelvePlan extends Omit<DiskPlan, 'baseImage'>, Pick<BaseInspection, 'guestObstacle'> {
  readonly kind: 'disk';
  readonly lazyObstacle: string | undefined;
}

/** `request` is Nova's request ID. */
export type Plan = (BaseFilePlan | UnshelvePlan) & { readonly request: string };

/**
 * Moves aside any disk that a failed unshelve left behind. Returns the state of the instance's directory, or undefined
 * if no disk can be prepared.
 * @throws NovaError NOVA_STALE_DISK if Nova would boot such a disk instead of this snapshot
 */
export async function setAsideOrRefuseStaleDisks(
  { deps, declines }: Planner,
  attempt: Attempt,
): Promise<DiskInspection | undefined> {
  const { image, probes, steps, trace, signal } = attempt;
  const { instancesPath } = deps.settings;
  if (!deps.nova) return await refuseStaleDisk(image, instancesPath);
  try {
    return await clearStaleDisks(deps, attempt);
  } catch (error) {
    signal.throwIfAborted();
    trace.error = error;
    await steps.novaStep((options) =>
      refuseStaleDisk(image, instancesPath, (instance) => probes.showInstance(instance, options)),
    );
    return image.instance === undefined ? undefined : declines.disk(image, error);
  }
}

/**
 * Chooses what to prepare for a download. Returns `placed` if a preparation has already replaced this request's file,
 * and undefined if Nova should download the image as usual. Rejects with the reason if the request does not look like a
 * download by Nova, or if the disk writer fails.
 */
export async function choosePlan(
  planner: Planner,
  attempt: Attempt,
  { request, disks }: { readonly request: string; readonly disks: DiskInspection | undefined },
): Promise<Plan | 'placed' | undefined> {
  const { claims, declines } = planner;
  const { image, probes, steps, timeoutMs, trace } = attempt;

  // 1. Nova's files must show that it is about to download this image.
  const baseFile = await steps.step((options) => probes.inspectBaseFile(request, options));
  trace.inspection = baseFile;
  if (baseFile.stage === 'placed') return 'placed';
  if (baseFile.stage === 'cached') return undefined;
  if (claims.isTaken(image.ref, request)) {
    trace.isSecondClient = true;
    trace.error = 'Nova is fetching the image in another request';
    return declines.explain(image, trace.error);
  }
  if (baseFile.stage === 'unlocked') {
    // Nova also requests the metadata of a snapshot while uploading it. That is normal, so do not log it.
    if (downloadOf(image).instance !== undefined && !disks?.isSpawning) return undefined;
    throw new Error(baseFile.obstacle ?? 'Nova is not fetching the image for an instance');
  }
  if (baseFile.isDownloading) throw new Error(baseFile.obstacle);

  // 2. From here on, this request counts as Nova's.
  claims.claim(image.ref, request);
  const deps = { ...planner.deps, planMs: timeoutMs() };
  const host = { disks, baseFile, obstacle: findHostObstacle(planner, image, baseFile) };

  // 3. Prefer a prepared disk. If that is not possible, try to write only the base file.
  const diskPlan = await tryDiskPlan(deps, declines, attempt, host);
  const plan = diskPlan ?? (await tryBaseFilePlan(deps, declines, attempt, host));
  if (!plan) {
    claims.release(image.ref);
    return undefined;
  }
  claims.claim(image.ref, request, timeoutMs());
  return { ...plan, request };
}

interface HostState {
  readonly disks: DiskInspection | undefined;
  readonly baseFile: BaseInspection;
  /** Why this host can prepare neither a disk nor a base file for the image. */
  readonly obstacle: Error | undefined;
}

function findHostObstacle(
  { deps, failures }: Planner,
  image: GlanceImage,
  baseFile: BaseInspection,
): Error | undefined {
  const { baseDirectory, obstacle, isSettingObstacle } = baseFile;
  const expected = join(deps.settings.instancesPath, '_base');
  if (resolve(baseDirectory) !== expected)
    return new Error(`Nova keeps base files in ${baseDirectory}, not in ${expected}`);
  if (obstacle !== undefined) return isSettingObstacle ? refusedBySetting(obstacle) : new Error(obstacle);
  return failures.has(image.ref) ? new Error('an earlier attempt failed') : undefined;
}

/**
 * Plans a prepared disk. Returns undefined if Nova is not creating a disk for the snapshot's instance. Also returns
 * undefined, and logs the reason, if Quarry cannot prepare the disk.
 */
async function tryDiskPlan(
  deps: PreparerDeps,
  declines: Declines,
  attempt: Attempt,
  { disks, baseFile, obstacle }: HostState,
): Promise<UnshelvePlan | undefined> {
  const { image, trace } = attempt;
  if (!disks?.isSpawning) return undefined;
  try {
    declines.refuseRepeat(image.ref, attempt.requester.caller.headers['x-openstack-request-id']);
    if (obstacle) throw obstacle;
    if (disks.obstacle !== undefined) throw new Error(disks.obstacle);
    const disk = await planDisk(deps, attempt, baseFile.host);
    trace.hasDisk = true;
    return { ...disk, kind: 'disk', lazyObstacle: baseFile.lazyObstacle, guestObstacle: baseFile.guestObstacle };
  } catch (error) {
    trace.error ??= error;
    return declines.disk(image, error);
  }
}

/** Plans a base file. If Quarry cannot write one, logs the reason and returns undefined. */
async function tryBaseFilePlan(
  deps: PreparerDeps,
  declines: Declines,
  { image, steps }: Attempt,
  { baseFile, obstacle }: HostState,
): Promise<BaseFilePlan | undefined> {
  try {
    if (obstacle) throw obstacle;
    return await steps.step((options) => planBaseFile(deps, image, baseFile, options));
  } catch (error) {
    return declines.base(image, error);
  }
}

async function planBaseFile(
  deps: PreparerDeps,
  image: GlanceImage,
  baseFile: BaseInspection,
  options: Abortable,
): Promise<BaseFilePlan> {
  const obstacle = baseFile.mayBeKernel ? 'Nova may use the image as a kernel or a ramdisk' : findBaseObstacle(image);
  if (obstacle !== undefined) throw new Error(obstacle);
  const rawImage = await searchInTime(deps, () => findRawImage(deps, image, { searchMs: 0, ...options }));
  if (!rawImage) throw new Error('no seeder has created the raw image');
  if (await deps.isPrefetchedWithoutRawImage(image.ref, rawImage.manifest))
    throw new Error('the image is prefetched or pinned on this host, but its raw image is not');
  // If this is an unshelve, Nova's rebase reads the whole file immediately, so a lazy file would gain nothing.
  const lazyObstacle = baseFile.isInstanceHere
    ? 'the image is a snapshot of an instance on this host'
    : (baseFile.guestObstacle ?? baseFile.lazyObstacle);
  return { kind: 'base-file', image, rawImage, lazyObstacle };
}
