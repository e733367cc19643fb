import { join, resolve } from 'node:path';
import type { ImageRef } from '@quarry/content';
import { findRawImage, type FoundManifest } from '@quarry/download';
import type { SlowUnshelve } from '@quarry/download/records';
import type { GlanceImage, Preparation, PreparedDisks } from '@quarry/gateway';
import { setRecent, type Abortable } from '@quarry/runtime';
import { tokensIn } from '../nova-api.ts';
import { refusedBySetting } from '../writer/disk-writer.ts';
import type { BaseFile, BaseInspection, NewDisk, Unconfirmed } from '../writer/disk-writer.ts';
import { createRecentFailures } from '../recent-failures.ts';
import { slowByError, slowByUnconfirmed } from '../slow/causes.ts';
import type { PlanTrace } from '../slow/decide-cause.ts';
import { notePlan, withStoreReads, withTrace } from './note-plan.ts';
import type { UnshelveNotes } from '../slow/unshelve-notes.ts';
import { downloadOf, findBaseObstacle } from './decide.ts';
import { createDeclines, type Declines } from './declines.ts';
import { createHostLoad, type HostLoad } from './host-load.ts';
import { createBaseImages } from './base-images.ts';
import { placeDisk } from './place-disk.ts';
import { clearStaleDisks, planDisk, type DiskPlan, type Requester } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';
import { createTimedSteps, runPreparation, searchInTime, type RunOptions, type TimedSteps } from './run-preparation.ts';

interface Plan {
  readonly image: GlanceImage;
  readonly request: string;
  readonly rawImage: FoundManifest;
  readonly lazyObstacle: string | undefined;
  /** Undefined if only the base file is prepared. */
  readonly disk?: DiskPlan & Pick<BaseInspection, 'guestObstacle'>;
}

interface Client {
  readonly request: string;
  readonly isRunning: boolean;
  /** The time after which a client that has not started its download is considered gone. */
  readonly endMs: number;
}

type TimedOptions = Abortable & TimedSteps & { readonly timeoutMs: () => number; readonly trace: PlanTrace };

/** Maximum number of images for which a client is remembered. */
const MAX_CLIENTS = 1024;

/**
 * Writes a base file, and for an unshelve also the disk, while Nova waits for an image download. If that is not
 * possible, Nova downloads the image as usual and the reason is logged. For an unshelve, the reason is also recorded in
 * `notes`.
 */
export function createPreparer(services: PreparerDeps, notes: UnshelveNotes): PreparedDisks {
  const deps = withStoreReads(services, notes);
  const { clock } = deps;
  const load = createHostLoad(deps.planMs);
  const declines = createDeclines(deps);
  const plan = createPlanner(deps, load, declines, notes);
  return {
    async plan(image, { signal, ...requester }) {
      using counted = load.enter();
      const { timeoutMs } = counted;
      const { caller } = requester;
      const beganMs = clock.now();
      const trace: PlanTrace = {};
      const steps = createTimedSteps(clock, timeoutMs, { signal });
      const options = { ...steps, signal, timeoutMs, trace };
      trace.disks = await lookAtDisks({ ...withTrace(deps, image, trace), declines }, image, requester, options);
      const request = caller.headers['x-openstack-request-id'];
      if (request === undefined) return undefined;
      const planned = await plan(image, { ...requester, request }, options).catch((error: unknown) => {
        signal.throwIfAborted();
        trace.error ??= error;
        return trace.disks?.isSpawning ? declines.disk(image, error) : declines.explain(image, error);
      });
      if (!signal.aborted) await notePlan(deps, notes, { image, request, beganMs, trace, caller, ...steps });
      return planned;
    },
  };
}

function createPlanner(deps: PreparerDeps, load: HostLoad, declines: Declines, notes: UnshelveNotes) {
  const { writer, observer, clock } = deps;
  const baseImages = createBaseImages(deps);
  /**
   * Images that use the ordinary download for now, so that the user can retry an action that a failed preparation
   * broke.
   */
  const failures = createRecentFailures(clock);
  /**
   * Nova sends its request as soon as it holds the lock, so the first client for an image is assumed to be Nova until
   * it finishes or fails to start its download.
   */
  const clients = new Map<ImageRef, Client>();

  async function run(plan: Plan, options: RunOptions): Promise<boolean> {
    const { image, request, rawImage, lazyObstacle, disk } = plan;
    const client = clients.get(image.ref);
    if (client?.request !== request || client.isRunning) return false;
    clients.set(image.ref, { ...client, isRunning: true });
    using counted = load.enter();
    const startedAtMs = clock.now();
    return await runPreparation(deps, options, {
      async place(placing) {
        const tokens = disk && tokensIn(options.caller.headers);
        const onDrawback = (cause: SlowUnshelve): void => notes.noteDegradation(image.ref, cause);
        let unconfirmed: Unconfirmed | undefined;
        const place = async (file: BaseFile, newDisk?: NewDisk, onCloned?: () => void): Promise<void> => {
          using _alone = options.excludeOthers();
          unconfirmed = await writer.place({ ...file, request, tokens, disk: newDisk }, { ...placing, onCloned });
          if (unconfirmed) onDrawback(slowByUnconfirmed(unconfirmed));
        };
        const { origin } = options;
        const timed = { ...deps, baseImages, planMs: counted.timeoutMs() };
        if (disk) {
          const unshelve = { ...disk, origin, lazyObstacle, onFlat: onDrawback };
          const fetchedBytes = await placeDisk(timed, unshelve, place, placing);
          if (unconfirmed) return observer.declined('disk');
          return observer.preparedDisk(image, { fetchedBytes, durationMs: clock.now() - startedAtMs });
        }
        const provided = await provideBaseFile(timed, { image, origin, rawImage, lazyObstacle }, place, placing);
        observer.placedBase(image, { ...provided, durationMs: clock.now() - startedAtMs });
      },
      onFailed(error, cannotFallBack) {
        if (cannotFallBack) failures.add(image.ref);
        if (!disk) return declines.base(image, error);
        notes.setCause(image.ref, slowByError(error));
        declines.disk(image, error);
      },
    }).finally(() => clients.delete(image.ref));
  }

  async function plan(
    image: GlanceImage,
    requester: Requester & { readonly request: string },
    { timeoutMs, step, novaStep, signal, trace }: TimedOptions,
  ): Promise<Preparation | 'placed' | undefined> {
    const { ref, diskFormat } = image;
    const { request } = requester;
    const { disks } = trace;
    const traced = withTrace(deps, image, trace);
    const { instance } = downloadOf(image);
    const outlook = await step((options) =>
      traced.writer.inspectBase({ image: ref, request, diskFormat, instance }, options),
    );
    trace.inspection = outlook;
    if (outlook.stage === 'placed') return 'placed';
    if (outlook.stage === 'cached') return undefined;
    const client = clients.get(ref);
    const isOtherWaiting = client !== undefined && client.request !== request && clock.now() < client.endMs;
    if (client?.isRunning || isOtherWaiting) {
      trace.isSecondClient = true;
      trace.error = 'Nova is fetching the image in another request';
      return declines.explain(image, trace.error);
    }
    // Not worth logging, because Nova also reads the metadata of a snapshot that it is uploading.
    if (outlook.stage === 'unlocked' && instance !== undefined && !disks?.isSpawning) return undefined;
    if (outlook.stage === 'unlocked')
      throw new Error(outlook.obstacle ?? 'Nova is not fetching the image for an instance');
    if (outlook.isDownloading) throw new Error(outlook.obstacle);
    const planMs = timeoutMs();
    setRecent(clients, ref, { request, isRunning: false, endMs: Infinity }, MAX_CLIENTS);

    const obstacle =
      findHostObstacle(deps, outlook) ?? (failures.has(ref) ? new Error('an earlier attempt failed') : undefined);
    const asPreparation = (found: Omit<Plan, 'image' | 'request'>): Preparation => {
      setRecent(clients, ref, { request, isRunning: false, endMs: clock.now() + timeoutMs() }, MAX_CLIENTS);
      return { image, run: (runOptions) => run({ ...found, image, request }, runOptions) };
    };
    try {
      if (disks?.isSpawning) {
        declines.refuseRepeat(ref);
        if (obstacle) throw obstacle;
        if (disks.obstacle !== undefined) throw new Error(disks.obstacle);
        const onHost = { ...requester, host: outlook.host };
        const disk = await planDisk({ ...traced, planMs }, image, onHost, { novaStep, signal });
        trace.hasDisk = true;
        const { lazyObstacle, guestObstacle } = outlook;
        return asPreparation({ disk: { ...disk, guestObstacle }, rawImage: disk.rawImage, lazyObstacle });
      }
    } catch (error) {
      trace.error ??= error;
      declines.disk(image, error);
    }
    // Even without a disk, Quarry may still be able to provide the base file.
    try {
      if (obstacle) throw obstacle;
      return asPreparation(await step((options) => planBase({ ...deps, planMs }, image, outlook, options)));
    } catch (error) {
      clients.delete(ref);
      return declines.base(image, error);
    }
  }

  return plan;
}

/**
 * Checks for stale disks, and rejects if Nova would boot one instead of this image. Returns undefined if no disk can be
 * prepared.
 */
async function lookAtDisks(
  deps: PreparerDeps & { readonly declines: Declines },
  image: GlanceImage,
  requester: Requester,
  { signal, step, novaStep, trace }: TimedOptions,
) {
  const { nova, settings, declines } = deps;
  if (!nova) return await refuseStaleDisk(image, settings.instancesPath);
  try {
    return await clearStaleDisks(deps, image, requester, { step, novaStep });
  } catch (error) {
    signal.throwIfAborted();
    trace.error = error;
    await novaStep((options) =>
      refuseStaleDisk(image, settings.instancesPath, (instance) => nova.show(instance, requester.caller, options)),
    );
    return image.instance === undefined ? undefined : declines.disk(image, error);
  }
}

/** Plans a base file without a disk, or rejects with the reason why that is not possible. */
async function planBase(deps: PreparerDeps, image: GlanceImage, outlook: BaseInspection, options: Abortable) {
  const obstacle = outlook.mayBeKernel ? 'Nova may use the image as a kernel or a ramdisk' : findBaseObstacle(image);
  if (obstacle !== undefined) throw new Error(obstacle);
  const rawImage = await searchInTime(deps, () => findRawImage(deps, image, { searchMs: 0, ...options }));
  if (!rawImage) throw new Error('no seeder has created the raw image');
  if (await deps.isPrefetchedWithoutRawImage(image.ref, rawImage.manifest))
    throw new Error('the image is prefetched or pinned on this host, but its raw image is not');
  // Do not use a lazy file: if this is an unshelve, Nova's rebase immediately reads the entire file.
  if (outlook.isInstanceHere) return { rawImage, lazyObstacle: 'the image is a snapshot of an instance on this host' };
  return { rawImage, lazyObstacle: outlook.guestObstacle ?? outlook.lazyObstacle };
}

function findHostObstacle({ settings }: PreparerDeps, outlook: BaseInspection): Error | undefined {
  const { baseDirectory, obstacle, isSettingObstacle } = outlook;
  const expected = join(settings.instancesPath, '_base');
  if (resolve(baseDirectory) !== expected)
    return new Error(`Nova keeps base files in ${baseDirectory}, not in ${expected}`);
  if (obstacle === undefined) return undefined;
  return isSettingObstacle ? refusedBySetting(obstacle) : new Error(obstacle);
}
