/** The rehearsals that this daemon coordinates, one at a time. The package `pins` does the work. */
import type { ImageRecord, PeerId } from '@quarry/content';
import { withHostNames } from '@quarry/download/records';
import { rehearsePins } from '@quarry/pins';
import type { PinTask, RequestPins } from '@quarry/pins';
import { createSemaphore, messageOf } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { amount } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { WorkOptions } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { Shelved } from '../../node/connect-shelved.ts';
import type { DownloadResult, metrics, Rehearsed, RehearsedUnshelve } from './api.ts';

interface RehearsalDeps extends Pick<Shelved, 'findObstacle'> {
  readonly swarm: Pick<QuarrySwarm, 'members'>;
  readonly requestPins: RequestPins;
  readonly find: (image: string, options: Abortable) => Promise<{ readonly record: ImageRecord }>;
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'set'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Rehearsals {
  /** Rejects with CONTROL_BAD_REQUEST or DAEMON_REHEARSAL_EXISTS. */
  run(request: unknown, options: WorkOptions): Promise<Rehearsed>;
  /** Resolves when the rehearsal has ended. */
  cancel(): Promise<{ readonly wasRunning: boolean }>;
}

const unshelveSchema = v.object({
  image: v.string(),
  peer: v.string(),
  atMs: amount,
  isNamed: v.exactOptional(v.boolean()),
});
const requestSchema = v.object({
  unshelves: v.pipe(v.array(unshelveSchema), v.nonEmpty()),
  deadlineMs: v.pipe(amount, v.maxValue(2 ** 31 - 1)),
});

/** Number of images to look up at once. */
const FOUND_AT_ONCE = 4;

export function createRehearsals(deps: RehearsalDeps): Rehearsals {
  let running:
    | { readonly ending: AbortController; readonly signal: AbortSignal; readonly ended: Promise<unknown> }
    | undefined;
  return {
    async run(request, { note, ...options }) {
      if (!v.is(requestSchema, request))
        throw new ControlError(
          'CONTROL_BAD_REQUEST',
          'a rehearsal needs a list of { image, peer, atMs }, and a deadline of at most 24 days',
        );
      if (running?.signal.aborted) await running.ended;
      if (running)
        throw new DaemonError('DAEMON_REHEARSAL_EXISTS', 'another rehearsal runs. "quarry rehearse --cancel" stops it');
      const ending = new AbortController();
      const signal = AbortSignal.any([options.signal, ending.signal]);
      const result = rehearse(deps, request, { ...options, signal }).finally(() => (running = undefined));
      running = { ending, signal, ended: Promise.allSettled([result]) };
      const { state, seconds } = await result;
      note?.({ after: { state, seconds } });
      deps.metrics.count('quarry_rehearsals_total', 1, { result: state });
      if (state === 'complete') {
        deps.metrics.set('quarry_rehearsal_seconds', seconds ?? 0);
        deps.metrics.set('quarry_rehearsal_last_success_time_seconds', deps.clock.wallMs() / 1000);
      }
      return await result;
    },
    async cancel() {
      const wasRunning = running !== undefined;
      running?.ending.abort(new Error('the rehearsal was cancelled'));
      await running?.ended;
      return { wasRunning };
    },
  };
}

/** An unknown image or host fails alone. */
async function rehearse(
  deps: RehearsalDeps,
  { unshelves, deadlineMs }: v.InferOutput<typeof requestSchema>,
  { signal, onProgress }: Omit<WorkOptions, 'note'>,
): Promise<Rehearsed> {
  const { records, problems } = await findRecords(deps, unshelves, { signal });
  const nodes = new Set<string>(deps.swarm.members().flatMap(({ role, peer }) => (role === 'node' ? peer : [])));
  const findProblem = ({ image, peer, isNamed = true }: RehearsedUnshelve): string | undefined => {
    const record = records.get(image);
    if (!record) return problems.get(image);
    return nodes.has(peer) ? deps.findObstacle(record, { host: peer, isNamed }) : 'this compute host is not connected';
  };
  const problemOf = new Map(unshelves.map((unshelve) => [unshelve, findProblem(unshelve)]));
  const possible = unshelves.filter((unshelve) => problemOf.get(unshelve) === undefined);
  const wanted = possible.map(({ image, peer, atMs }) => {
    return { host: peer as PeerId, record: records.get(image) as ImageRecord, afterMs: atMs };
  });
  const showProgress = (all: readonly PinTask[]): void => {
    const sum = (field: 'presentBytes' | 'wantedBytes'): number => all.reduce((total, task) => total + task[field], 0);
    onProgress?.({ step: 'rehearsing', doneBytes: sum('presentBytes'), totalBytes: sum('wantedBytes') });
  };
  const { tasks, received, unconfirmed } = await rehearsePins(deps, wanted, {
    deadlineMs,
    onProgress: showProgress,
    signal,
  });

  const taskOf = new Map(possible.map((unshelve, index) => [unshelve, tasks[index]]));
  const names = deps.hostNames();
  const downloads = unshelves.map((unshelve): DownloadResult => {
    const { image, peer } = unshelve;
    const task = taskOf.get(unshelve);
    const unfinished = { image, peer, endSeconds: null };
    if (!task) return { ...unfinished, state: 'failed', reason: problemOf.get(unshelve) };
    const { state, reason, endMs } = task;
    if (state !== 'waiting' && state !== 'filling')
      return {
        image,
        peer,
        state,
        reason: withHostNames(reason, names),
        endSeconds: endMs === undefined ? null : Math.round(endMs) / 1000,
      };
    if (signal.aborted) return { ...unfinished, state: 'cancelled', reason: undefined };
    return { ...unfinished, state: 'late', reason: 'the deadline has passed' };
  });
  const isComplete = downloads.every(({ state }) => state === 'complete');
  const otherState = signal.aborted ? 'cancelled' : 'incomplete';
  return {
    state: isComplete && unconfirmed.length === 0 ? 'complete' : otherState,
    seconds: isComplete ? downloads.reduce((last, { endSeconds }) => Math.max(last, endSeconds ?? 0), 0) : null,
    downloads,
    received: Array.from(received, ([peer, { peerBytes, seederBytes }]) => ({
      peer,
      peerBytes,
      storeBytes: seederBytes,
    })),
    unconfirmed,
  };
}

async function findRecords({ find }: RehearsalDeps, unshelves: readonly RehearsedUnshelve[], options: Abortable) {
  const records = new Map<string, ImageRecord>();
  const problems = new Map<string, string>();
  const slots = createSemaphore(FOUND_AT_ONCE);
  const findOne = async (image: string): Promise<void> => {
    try {
      const { record } = await slots.run(() => find(image, options), options);
      records.set(image, record);
    } catch (error) {
      problems.set(image, messageOf(error));
    }
  };
  await Promise.all([...new Set(unshelves.map(({ image }) => image))].map(findOne));
  return { records, problems };
}
