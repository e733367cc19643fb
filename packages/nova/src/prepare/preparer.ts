/**
 * Replaces Nova's download of an image with a finished base file and, for an unshelve, a finished disk. It works in two
 * phases:
 *
 * - `planDownload` runs while Nova waits for the image metadata, and decides what can be prepared.
 * - `runPlan` runs while Nova waits for the image data, after Glance has authorized the download.
 *
 * Nova requests the metadata again after the download, and `isPlaced` then returns true.
 *
 * If either phase declines, Nova receives the ordinary download and the log has the reason. Nova's operation fails, and
 * can be retried, in three cases: a stale disk cannot be moved aside, an error occurs after the response has started,
 * or Nova rejects the files.
 */
import { imageRef, type ImageRef } from '@quarry/content';
import type { GlanceCaller, GlanceImage, Preparation, PreparedDisks } from '@quarry/gateway';
import { unlessAborted, within, type Abortable } from '@quarry/runtime';
import { tokensIn } from '../nova-api.ts';
import { createRecentFailures } from '../recent-failures.ts';
import { slowByError } from '../slow/causes.ts';
import type { PlanTrace } from '../slow/decide-cause.ts';
import type { UnshelveNotes } from '../slow/unshelve-notes.ts';
import { isPlacedFor } from '../writer/placed-bases.ts';
import { createBaseImages, type BaseImages } from './base-images.ts';
import { choosePlan, setAsideOrRefuseStaleDisks, type Plan, type Planner } from './choose-plan.ts';
import { downloadOf } from './decide.ts';
import { createDeclines } from './declines.ts';
import { createDownloadClaims } from './download-claims.ts';
import { createHandover } from './handover.ts';
import { createHostLoad, type HostLoad } from './host-load.ts';
import { createHostProbes } from './host-probes.ts';
import { notePlan, withStoreReads } from './note-plan.ts';
import { placeDisk } from './place-disk.ts';
import type { Requester } from './plan-disk.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { provideBaseFile } from './provide-base-file.ts';
import { createTimedSteps, runPreparation, type PlacingOptions, type RunOptions } from './run-preparation.ts';
import { createVerdicts, type TrackedDownload, type Verdicts } from './verdicts.ts';

/** How long a metadata request waits for the files in `_base`. A hung cache disk can block all file operations. */
const FILES_MS = 1000;

/** The state that all downloads on this host share. */
interface Preparer extends Planner {
  readonly notes: UnshelveNotes;
  readonly load: HostLoad;
  readonly baseImages: BaseImages;
  readonly verdicts: Verdicts;
  readonly onFailure: () => void;
}

export interface HostPreparer extends PreparedDisks {
  /** Reports every file that Nova has accepted or rejected by now to the observer. Never rejects. */
  collectVerdicts(): Promise<void>;
}

/**
 * `notes` receives the cause of each unshelve that turns out slow. `onFailure` is called after a preparation has made a
 * Nova action fail.
 */
export function createPreparer(services: PreparerDeps, notes: UnshelveNotes, onFailure: () => void): HostPreparer {
  const deps = withStoreReads(services, notes);
  const verdicts = createVerdicts(deps);
  const preparer: Preparer = {
    deps,
    notes,
    verdicts,
    onFailure,
    load: createHostLoad(deps.planMs),
    baseImages: createBaseImages(deps),
    claims: createDownloadClaims(deps.clock),
    declines: createDeclines(deps),
    failures: createRecentFailures(deps.clock),
  };
  return {
    plan: (image, { signal, ...requester }) => planDownload(preparer, image, requester, { signal }),
    isPlaced: (image, caller) => isPlaced(preparer, image, caller),
    noteMetadataRequest: (image, { headers }) =>
      verdicts.noteRequest({ image, request: headers['x-openstack-request-id'] ?? '' }),
    collectVerdicts: () => verdicts.refresh(),
  };
}

/**
 * See `PreparedDisks.isPlaced`. A wrong answer fails Nova's operation, so no timeout may cause one.
 */
async function isPlaced({ deps, verdicts }: Preparer, image: ImageRef, { headers }: GlanceCaller): Promise<boolean> {
  const download = { image, request: headers['x-openstack-request-id'] ?? '' };
  const wasPlaced = await verdicts.noteAnswer(download);
  const read = (options: Abortable): Promise<boolean> =>
    unlessAborted(isPlacedFor(deps.settings.instancesPath, download), options);
  // If the files cannot be read, Nova cannot have moved on either, so the answer comes from memory.
  return await within(deps.clock, FILES_MS, undefined, read).catch(() => wasPlaced);
}

/** See `PreparedDisks.plan` for the result. */
async function planDownload(
  preparer: Preparer,
  image: GlanceImage,
  requester: Requester,
  { signal }: Abortable,
): Promise<Preparation | 'placed' | undefined> {
  const { deps, notes, load, declines, verdicts } = preparer;
  const { caller } = requester;
  using counted = load.enter();
  const { timeoutMs } = counted;
  const beganMs = deps.clock.now();
  const trace: PlanTrace = {};
  const probes = createHostProbes(deps, image, caller, trace);
  const steps = createTimedSteps(deps.clock, timeoutMs, { signal });
  const attempt = { image, requester, probes, steps, timeoutMs, trace, signal };

  // 1. Make sure that Nova cannot boot a disk that a failed unshelve left behind. If it could, this rejects.
  const disks = await setAsideOrRefuseStaleDisks(preparer, attempt);
  trace.disks = disks;

  // 2. Nova sends a request ID, which links its metadata request to its download.
  const request = caller.headers['x-openstack-request-id'];
  if (request === undefined) return undefined;
  // This may be the retry of an action that has just failed.
  await verdicts.refresh((earlier) => earlier.image === image.ref && earlier.request !== request);

  // 3. Choose between a disk, only a base file, and the ordinary download.
  const plan = await choosePlan(preparer, attempt, { request, disks }).catch((error: unknown) => {
    signal.throwIfAborted();
    trace.error ??= error;
    return disks?.isSpawning ? declines.disk(image, error) : declines.explain(image, error);
  });

  // 4. Record the cause in case this unshelve turns out slow. If Nova gave up waiting for a seeder, it retries, and the
  //    wait counts toward that download.
  if (!signal.aborted || !trace.hasDisk)
    notePlan(deps, notes, { image, request, beganMs, trace, timeoutMs: timeoutMs() });
  if (plan === undefined || plan === 'placed') return plan;
  return { image, run: (options) => runPlan(preparer, plan, options) };
}

/** See `Preparation.run` for the result. */
async function runPlan(preparer: Preparer, plan: Plan, options: RunOptions): Promise<boolean> {
  const { deps, claims, load, verdicts } = preparer;
  if (!claims.start(plan.image.ref, plan.request)) return false;
  using counted = load.enter();
  using tracked = verdicts.begin({ image: plan.image.ref, request: plan.request });
  try {
    return await runPreparation(deps, options, {
      place: (placing) => placeFiles(preparer, plan, { ...options, ...placing, tracked, planMs: counted.timeoutMs() }),
      onFailed(error, cannotFallBack) {
        if (!tracked.isRefused()) recordFailure(preparer, plan, error, cannotFallBack);
      },
    });
  } finally {
    claims.release(plan.image.ref);
  }
}

/** `planMs` is the step timeout, adjusted to the current load on this host. */
async function placeFiles(
  preparer: Preparer,
  plan: Plan,
  options: RunOptions & PlacingOptions & { readonly planMs: number; readonly tracked: TrackedDownload },
): Promise<void> {
  const { caller, origin, excludeOthers, onBuilt, hasBegun, planMs, tracked, signal } = options;
  const deps = { ...preparer.deps, baseImages: preparer.baseImages, notes: preparer.notes, planMs };
  const { clock, writer, observer } = deps;
  const startedAtMs = clock.now();
  const tokens = plan.kind === 'disk' ? tokensIn(caller.headers) : undefined;
  const ofNova = { request: plan.request, diskFormat: plan.image.diskFormat, tokens, excludeOthers };
  const handover = createHandover(writer, ofNova, { onBuilt, signal });
  const download = { origin, mayBeLinked: hasBegun };
  const onceAccepted = (report: () => void): void => {
    signal.throwIfAborted(); // Nova has given up, which is no verdict on the files
    tracked.follow((isAccepted) => {
      if (!isAccepted && tracked.isRefused()) return;
      if (!isAccepted) return recordFailure(preparer, plan, new Error("Nova did not accept Quarry's base file"), true);
      observer.replacedDownload(plan.image);
      report();
    });
  };

  if (plan.kind === 'base-file') {
    const { isLazy, fetchedBytes } = await provideBaseFile(deps, { ...plan, ...download }, handover, { signal });
    const placed = { isLazy, fetchedBytes, durationMs: clock.now() - startedAtMs };
    return onceAccepted(() => observer.placedBase(plan.image, placed));
  }
  // Nova can request the metadata several times, so look up the base image only now: once, and after the request that
  // Nova cannot do without. There is no timeout, because stock Nova would also wait for Glance.
  const named = downloadOf(plan.image).baseImage;
  const baseImage = named === undefined ? undefined : await options.findAllowed(imageRef(named), { signal });
  const unshelve = { ...plan, ...download, baseImage };
  const { hasDisk, fetchedBytes } = await placeDisk(deps, unshelve, handover, { signal });
  const placed = { fetchedBytes, durationMs: clock.now() - startedAtMs };
  onceAccepted(() => (hasDisk ? observer.preparedDisk(plan.image, placed) : observer.declined('disk')));
}

function recordFailure(
  { failures, declines, notes, onFailure }: Preparer,
  { kind, image }: Plan,
  error: unknown,
  cannotFallBack: boolean,
): void {
  if (cannotFallBack) {
    failures.add(image.ref);
    onFailure();
  }
  if (kind === 'base-file') return declines.base(image, error);
  notes.setCause(image.ref, slowByError(error));
  declines.disk(image, error);
}
