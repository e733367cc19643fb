/**
 * Runs a prefetch or a rehearsal. The coordinator asks each node to hold an image, and checks the progress every
 * second. The nodes fetch from each other and from the store on their own. If the coordinator dies, they continue.
 */
import type { ImageRecord, Manifest, ManifestId, PeerId } from '@quarry/content';
import { errorCode, within } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import type { ReplicaState } from '../cluster/peer-calls.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';

/** One image on one node. `waiting`: not started yet. `asked`: the node has not reported its progress yet. */
export interface PlanTask {
  readonly image: string;
  readonly peer: PeerId;
  readonly zone: string;
  readonly state: 'waiting' | 'asked' | ReplicaState['kind'] | 'refused' | 'unreachable' | 'cancelled';
  readonly wantedBytes: number;
  readonly presentBytes: number;
  readonly reason?: string | undefined;
  /** Manifest of the image when the node was asked. A newer manifest is a new task. */
  readonly manifest?: string | undefined;
}

export interface RunDeps {
  readonly swarm: Pick<QuarrySwarm, 'members' | 'requestReplica' | 'replicaStatus' | 'releaseReplica'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface PrefetchImage {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
}

interface PlanWork {
  /** Updated while the plan runs. */
  readonly tasks: PlanTask[];
  readonly images: ReadonlyMap<string, PrefetchImage>;
  /** For a rehearsal: whether a task may start now. A node then gets all its images at once, and only one attempt. */
  readonly isDue?: (task: number) => boolean;
}

const POLL_EVERY_MS = 1000;
/** A node that does not answer for this time is given up. */
const TIMEOUT_MS = 30_000;
const ANSWER_MS = 5000;
/** Maximum number of images that a node fetches at once. More would only wait there. */
const PER_NODE = 2;
/** Number of retries for a node that failed or forgot the request. */
const MAX_RETRIES = 2;

const isUnderWay = ({ state }: PlanTask): boolean => state === 'asked' || state === 'fetching';
export const isOpenTask = (task: PlanTask): boolean => isUnderWay(task) || task.state === 'waiting';

/** A plan that runs. Tasks are named by their index. */
interface Run extends PlanWork, RunDeps {
  readonly signal: AbortSignal;
  /** Time of the last answer for a task, or of the request. */
  readonly answeredAtMs: Map<number, number>;
  readonly retries: Map<number, number>;
  /** Tasks whose request may have been lost. */
  readonly unsure: Set<number>;
  hasChanged: boolean;
}

/**
 * Resolves when every node has its images, refused, failed or stopped answering. Waits for `save` after each check that
 * changed something.
 * @throws the signal's reason; what `save` throws
 */
export async function runPlan(
  deps: RunDeps,
  work: PlanWork,
  {
    signal,
    save,
    onPolled,
  }: { readonly signal: AbortSignal; readonly save: () => Promise<void>; readonly onPolled: () => void },
): Promise<void> {
  const { tasks } = work;
  const state = { answeredAtMs: new Map(), retries: new Map(), unsure: new Set<number>(), hasChanged: true };
  const run: Run = { ...deps, ...work, signal, ...state };
  for (const index of tasks.keys()) run.answeredAtMs.set(index, deps.clock.now());
  for (;;) {
    await Promise.all(dueTasks(run).map((index) => request(run, index)));
    if (run.hasChanged) await save();
    run.hasChanged = false;
    onPolled();
    if (!tasks.some(isOpenTask)) return;
    await deps.clock.sleep(POLL_EVERY_MS, { signal });
    await Promise.all([...tasks.entries()].flatMap(([index, task]) => (isUnderWay(task) ? [poll(run, index)] : [])));
  }
}

/** Tasks that can start now, in the order of the plan. */
function dueTasks(run: Run): readonly number[] {
  const { tasks } = run;
  const busy = new Map<string, number>();
  for (const { peer } of tasks.filter(isUnderWay)) busy.set(peer, (busy.get(peer) ?? 0) + 1);
  const due: number[] = [];
  for (const [index, { peer, state }] of tasks.entries()) {
    if (state !== 'waiting' || !(run.isDue?.(index) ?? (busy.get(peer) ?? 0) < PER_NODE)) continue;
    busy.set(peer, (busy.get(peer) ?? 0) + 1);
    due.push(index);
  }
  return due;
}

async function request(run: Run, index: number): Promise<void> {
  const { swarm, clock, signal } = run;
  const task = run.tasks[index];
  const image = task && run.images.get(task.image);
  if (!task || !image) return;
  change(run, index, { state: 'asked', reason: undefined });
  run.answeredAtMs.set(index, clock.now());
  try {
    const answer = await within(clock, ANSWER_MS, signal, (abortOptions) =>
      swarm.requestReplica(task.peer, image, abortOptions),
    );
    run.answeredAtMs.set(index, clock.now());
    run.unsure.delete(index);
    if (answer.kind === 'refused') change(run, index, { state: 'refused', reason: answer.reason });
  } catch (error) {
    const code = errorCode(error);
    if (code === 'SWARM_REFUSED')
      change(run, index, {
        state: 'refused',
        reason: `its version does not support ${run.isDue ? 'rehearsals' : 'prefetches'}`,
      });
    else if (code === 'SWARM_TOO_LARGE')
      change(run, index, { state: 'failed', reason: 'the image is too large for a prefetch' });
    else {
      run.unsure.add(index);
      missed(run, index, error);
    }
  }
}

async function poll(run: Run, index: number): Promise<void> {
  const task = run.tasks[index];
  const manifest = task && run.images.get(task.image)?.manifest.id;
  if (!task || !manifest) return;
  try {
    const state = await within(run.clock, ANSWER_MS, run.signal, (abortOptions) =>
      run.swarm.replicaStatus(task.peer, manifest, abortOptions),
    );
    run.answeredAtMs.set(index, run.clock.now());
    if (!state && run.unsure.delete(index)) return change(run, index, { state: 'waiting' });
    if (!state) return retry(run, index, 'it restarted and lost the request');
    const { kind, wantedBytes, presentBytes } = state;
    change(run, index, { wantedBytes, presentBytes });
    if (kind === 'failed') retry(run, index, 'look at its log');
    else change(run, index, { state: kind, reason: undefined });
  } catch (error) {
    missed(run, index, error);
  }
}

function change(run: Run, index: number, next: Partial<PlanTask>): void {
  const task = run.tasks[index];
  if (!task) return;
  run.tasks[index] = { ...task, ...next };
  run.hasChanged ||= next.state !== undefined && next.state !== task.state;
}

function missed(run: Run, index: number, error: unknown): void {
  run.signal.throwIfAborted();
  const nowMs = run.clock.now();
  const sinceMs = run.answeredAtMs.get(index) ?? nowMs;
  run.logger.debug('a host of a prefetch does not answer', { peer: run.tasks[index]?.peer, code: errorCode(error) });
  if (nowMs - sinceMs >= TIMEOUT_MS)
    change(run, index, { state: 'unreachable', reason: `no answer for ${TIMEOUT_MS / 1000} s` });
}

function retry(run: Run, index: number, why: string): void {
  const count = (run.retries.get(index) ?? 0) + 1;
  run.retries.set(index, count);
  const isLast = run.isDue !== undefined || count > MAX_RETRIES;
  change(run, index, isLast ? { state: 'failed', reason: why } : { state: 'waiting', reason: undefined });
}

/** Tells the nodes of a cancelled plan to stop. Retries nodes that do not answer, until they are given up. */
export async function releaseTasks(
  deps: RunDeps,
  tasks: PlanTask[],
  options: { readonly signal: AbortSignal; readonly onRound: () => Promise<void> },
): Promise<void> {
  const { swarm, clock } = deps;
  const { signal } = options;
  const giveUpAtMs = clock.now() + TIMEOUT_MS;
  for (const [index, task] of tasks.entries())
    if (task.state === 'waiting') tasks[index] = { ...task, state: 'cancelled', reason: undefined };
  for (;;) {
    const isLast = clock.now() >= giveUpAtMs;
    const stop = async (index: number, task: PlanTask): Promise<void> => {
      const end = (state: PlanTask['state'], reason?: string): void => void (tasks[index] = { ...task, state, reason });
      if (task.manifest === undefined) return end('cancelled');
      const manifest = task.manifest as ManifestId;
      try {
        await within(clock, ANSWER_MS, signal, (abortOptions: AbortOptions) =>
          swarm.releaseReplica(task.peer, manifest, abortOptions),
        );
        end('cancelled');
      } catch (error) {
        signal.throwIfAborted();
        if (errorCode(error) === 'SWARM_REFUSED')
          end('cancelled', 'its version cannot cancel a prefetch, so it continues');
        else if (isLast) end('unreachable', 'cannot cancel the prefetch on this host');
      }
    };
    await Promise.all([...tasks.entries()].filter(([, task]) => isUnderWay(task)).map((entry) => stop(...entry)));
    await options.onRound();
    if (!tasks.some(isUnderWay)) return;
    await clock.sleep(POLL_EVERY_MS, { signal });
  }
}
