/** Gathers the facts for `decideCause`. This happens only once a download has started, and Nova never waits for it. */
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { SignatureReport, Swarm } from '@quarry/content';
import type { SlowUnshelve } from '@quarry/download/history';
import type { GlanceCaller, GlanceImage } from '@quarry/gateway';
import { isTimeout, messageOf, type Abortable } from '@quarry/runtime';
import type { NovaApi, NovaInstance } from '../nova-api.ts';
import { instanceFilesOf, SPAWN_MS } from '../writer/instance-files.ts';
import { downloadOf, hasShelvedName } from './decide.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { createTimedSteps, type TimedStep } from './run-preparation.ts';
import { isUnshelving } from '../unshelve-obstacle.ts';
import { describeSetup, slowBecause } from '../slow/causes.ts';
import { decideCause, type CauseFacts, type PlanTrace } from '../slow/decide-cause.ts';
import type { UnshelveNotes } from '../slow/unshelve-notes.ts';

type DiagnosisDeps = Pick<PreparerDeps, 'nova' | 'writer' | 'settings' | 'clock'>;

interface EndedPlan {
  readonly image: GlanceImage;
  readonly request: string;
  /** A timestamp from `Clock.now`. */
  readonly beganMs: number;
  readonly trace: PlanTrace;
  /** The timeout for each query. */
  readonly timeoutMs: number;
}

/** The cause to report if a disk was planned but the gateway never ran the preparation. */
const NOT_RUN = slowBecause(
  'other',
  'the gateway could not replace the download: the snapshot is very small or has no checksum, or another client was also reading it',
);
/** Tolerated clock skew between this host and the Nova controller. */
const CLOCK_SKEW_MS = 1000;

/** Wraps the swarm so that `notes` records each image that a seeder reads from the Glance store for this host. */
export function withStoreReads(deps: PreparerDeps, notes: UnshelveNotes): PreparerDeps {
  const awaitSignature: Swarm['awaitSignature'] = (image, wait) => {
    const onSigned = (report: SignatureReport): void => {
      if (report.hasReadStore) notes.noteStoreRead(image.ref);
      wait.onSigned?.(report);
    };
    return deps.swarm.awaitSignature(image, { ...wait, onSigned });
  };
  return { ...deps, swarm: { ...deps.swarm, awaitSignature } };
}

/** Records how to find the cause if the unshelve turns out slow because an ordinary download follows this plan. */
export function notePlan(deps: DiagnosisDeps, notes: UnshelveNotes, plan: EndedPlan): void {
  const { image, request, beganMs, trace } = plan;
  const { nova } = deps;
  if (trace.hasDisk) return notes.set(image, { request, beganMs, slow: NOT_RUN });
  const isConcurrent = trace.isSecondClient || trace.inspection?.isDownloading;
  if (!nova || notes.hasBegun(image.ref, request) || (isConcurrent && notes.isOpen(image.ref))) return;
  if (!mayBeUnshelve(plan)) return notes.set(image, { request });
  const diagnose = (caller: GlanceCaller, options: Abortable) => diagnosePlan({ ...deps, nova }, plan, caller, options);
  notes.set(image, { request, beganMs, diagnose });
}

function mayBeUnshelve({ image, trace }: EndedPlan): boolean {
  if (trace.inspection?.stage === 'cached' || trace.inspection?.stage === 'placed') return false;
  return hasShelvedName(image) || trace.disks?.isSpawning === true;
}

/** Determines why a plan did not produce a disk. Returns undefined if the download is not part of an unshelve. */
async function diagnosePlan(
  deps: DiagnosisDeps & { readonly nova: NovaApi },
  { image, trace, timeoutMs }: EndedPlan,
  caller: GlanceCaller,
  { signal }: Abortable,
): Promise<SlowUnshelve | undefined> {
  const { nova, writer, settings } = deps;
  const { instance: id } = downloadOf(image);
  const { step, novaStep } = createTimedSteps(deps.clock, () => timeoutMs, { signal });
  if (id === undefined)
    return slowBecause('snapshot', "the snapshot's instance_uuid property does not identify an instance");
  const response = await readNovaResponse(
    nova,
    trace.shown ?? novaStep((options) => nova.show(id, caller, options)),
    novaStep,
  );
  const needsStatus = trace.writerError === undefined && (!response.instance || isUnshelving(response.instance));
  const querying = needsStatus ? step((options) => writer.status(options)) : undefined;
  const status = await querying?.catch(() => undefined); // fall back to the plan's own error
  const baseDirectory = join(settings.instancesPath, '_base');
  const isDiskNew = await isCreatedByCurrentAction(deps, id, response.instance);
  const slow = decideCause({ ...trace, ...response, image, baseDirectory, status, isDiskNew });
  return slow?.warns && status ? { ...slow, setup: describeSetup(nova, status) } : slow;
}

async function readNovaResponse(
  nova: Pick<NovaApi, 'check' | 'url'>,
  shown: Promise<NovaInstance | undefined>,
  step: TimedStep,
): Promise<Pick<CauseFacts, 'instance' | 'novaError'>> {
  try {
    const instance = await shown;
    if (instance?.vmState !== undefined) return { instance };
    // Any web server would respond with 404 for the instance, so verify that this really is the Nova API.
    await step((options) => nova.check(options));
    return {};
  } catch (error) {
    const omitsUrl = error instanceof SyntaxError || isTimeout(error);
    const message = `no response from Nova at ${nova.url} (${messageOf(error)})`;
    return { novaError: omitsUrl ? new Error(message, { cause: error }) : error };
  }
}

/**
 * Whether Nova started creating the disk during its current action. Nova saves the `spawning` state first and writes
 * `disk.info` afterwards.
 */
async function isCreatedByCurrentAction(
  { settings, clock }: DiagnosisDeps,
  id: string,
  instance: NovaInstance | undefined,
): Promise<boolean> {
  const info = await stat(instanceFilesOf(settings, id).info).catch(() => undefined); // no file, no evidence
  const sinceMs = instance?.updatedAtMs ?? clock.wallMs() - SPAWN_MS;
  return info !== undefined && info.mtimeMs + CLOCK_SKEW_MS >= sinceMs;
}
