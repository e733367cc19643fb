/**
 * Brings images to nodes before they are requested. Plans are saved on disk, run in this daemon, and continue after a
 * restart.
 */
import { imageRef } from '@quarry/content';
import type { ManifestId } from '@quarry/content';
import { messageOf, unlessAborted } from '@quarry/runtime';
import type { Clock, Logger, Random, AbortOptions } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import { chooseTargets } from '../../images/choose-targets.ts';
import { isOpenTask, releaseTasks, runPlan } from '../../images/run-prefetch-plan.ts';
import type { PlanTask, PrefetchImage, RunDeps } from '../../images/run-prefetch-plan.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import { coverageOf } from './api.ts';
import type { metrics, PlanState, PrefetchReport, PrefetchRequest, PrefetchSummary } from './api.ts';
import type { PlanFiles, StoredPlan } from './plan-file.ts';

interface PrefetchDeps extends RunDeps {
  /** Finds the record and manifest of an image, here or on other nodes. */
  readonly find: (image: string, abortOptions: AbortOptions) => Promise<PrefetchImage>;
  readonly files: PlanFiles;
  readonly metrics: Pick<Metrics<keyof typeof metrics>, 'count' | 'set'>;
  readonly random: Random;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The plans of this daemon. Calls with an unknown plan id reject with DAEMON_PLAN_NOT_FOUND. */
export interface PrefetchPlans {
  /** Continues plans that were running when the daemon stopped. */
  open(): Promise<void>;
  /**
   * Resolves to the plan's id when it is saved. It runs from then on.
   * @throws DaemonError DAEMON_BAD_REQUEST for an unknown node or zone, DAEMON_NO_NODES, DAEMON_IMAGE_NOT_FOUND,
   * DAEMON_FILE_UNUSABLE
   */
  start(request: PrefetchRequest, abortOptions: AbortOptions): Promise<string>;
  /** Resolves when the plan has ended. If the signal aborts, only the watching ends. */
  watch(
    id: string,
    options: AbortOptions & { readonly onProgress?: ((report: PrefetchReport) => void) | undefined },
  ): Promise<PrefetchReport>;
  /** Latest first. */
  list(): readonly PrefetchSummary[];
  show(id: string): PrefetchReport;
  /**
   * Tells the nodes to stop fetching. They keep the chunks they have. Resolves when each node was asked once; nodes
   * that did not answer are asked again in the background.
   */
  cancel(id: string): Promise<PrefetchReport>;
  /** Continues a plan that was cancelled or ended incomplete. Has no effect on a running plan. */
  resume(id: string): Promise<void>;
  /** Stops coordinating. Nodes go on fetching, and running plans continue at the next start. */
  close(): Promise<void>;
}

interface Plan {
  readonly id: string;
  readonly createdAtMs: number;
  readonly request: PrefetchRequest;
  readonly tasks: PlanTask[];
  state: PlanState;
  images: ReadonlyMap<string, PrefetchImage>;
  readonly watchers: Set<() => void>;
  work: { readonly ending: AbortController; readonly ended: Promise<void> } | undefined;
  saving: Promise<void>;
}

/** The plans of this daemon, and what they share. */
interface Plans {
  readonly deps: PrefetchDeps;
  readonly all: Map<string, Plan>;
  readonly closing: AbortController;
}

/** Maximum number of plans to keep. The oldest ended plans are deleted first. */
const MAX_PLANS = 100;
/** How long to look for an image. After a start no other node is connected yet. */
const FIND_TIMEOUT_MS = 60_000;
const FIND_EVERY_MS = 2000;

export function createPrefetchPlans(deps: PrefetchDeps): PrefetchPlans {
  const { swarm, files, metrics, clock, random, logger } = deps;
  const plans: Plans = { deps, all: new Map(), closing: new AbortController() };
  const get = (id: string): Plan => {
    const plan = plans.all.get(id);
    if (plan) return plan;
    const message = `there is no prefetch ${JSON.stringify(id)} on this host. "quarry prefetch" shows all`;
    throw new DaemonError('DAEMON_PLAN_NOT_FOUND', message, { details: { plan: id } });
  };
  const begin = (plan: Plan): void => inBackground(plans, plan, (signal) => run(plans, plan, signal));
  return {
    async open() {
      for (const stored of await files.load()) {
        const plan = add(plans, stored);
        if (plan.state === 'running') begin(plan);
        else if (plan.state === 'cancelled' && plan.tasks.some(isOpenTask)) release(plans, plan, () => {});
      }
      const running = [...plans.all.values()].filter(({ state }) => state === 'running').map(({ id }) => id);
      if (running.length > 0) logger.info('prefetches continue after the restart', { plans: running });
      forgetOldest(plans);
    },
    async start(request, { signal }) {
      const images = new Map<string, PrefetchImage>();
      for (const image of new Set(request.images)) images.set(image, await deps.find(image, { signal }));
      const createdAtMs = Math.floor(clock.wallMs());
      const tasks = [...images].flatMap(([image, parts]) => tasksOf(swarm.members(), request, image, parts));
      const id = nameOf(createdAtMs, random);
      const plan = add(plans, { version: 1, id, createdAtMs, state: 'running', request, tasks });
      plan.images = images;
      try {
        await save(plans, plan);
      } catch (error) {
        plans.all.delete(id);
        throw error;
      }
      logger.info('prefetch started', { plan: id, images: [...images.keys()], tasks: tasks.length });
      begin(plan);
      forgetOldest(plans);
      return id;
    },
    async watch(id, { signal, onProgress }) {
      const plan = get(id);
      const report = (): void => onProgress?.(reportOf(plan));
      plan.watchers.add(report);
      try {
        report();
        if (plan.work) await unlessAborted(plan.work.ended, { signal });
        plans.closing.signal.throwIfAborted();
        return reportOf(plan);
      } finally {
        plan.watchers.delete(report);
      }
    },
    list: () =>
      [...plans.all.values()].map(summaryOf).sort((a, b) => b.createdAtMs - a.createdAtMs || (a.id < b.id ? 1 : -1)),
    show: (id) => reportOf(get(id)),
    async cancel(id) {
      const plan = get(id);
      if (plan.state === 'complete') return reportOf(plan);
      const { work } = plan;
      plan.state = 'cancelled';
      work?.ending.abort(new Error('the prefetch was cancelled'));
      await work?.ended;
      // saved first, so that a restart continues to tell the nodes to stop
      await save(plans, plan);
      metrics.count('quarry_prefetch_plans_total', 1, { result: 'cancelled' });
      logger.info('prefetch cancelled', { plan: id });
      await new Promise<void>((resolve) => {
        release(plans, plan, resolve);
        void plan.work?.ended.then(resolve);
      });
      return reportOf(plan);
    },
    async resume(id) {
      const plan = get(id);
      if (plan.state === 'running' && plan.work) return;
      plan.work?.ending.abort(new Error('the prefetch continues'));
      await plan.work?.ended;
      for (const [index, task] of plan.tasks.entries())
        if (task.state !== 'complete') plan.tasks[index] = { ...task, state: 'waiting', reason: undefined };
      plan.state = 'running';
      await save(plans, plan);
      logger.info('prefetch continues', { plan: id });
      begin(plan);
    },
    async close() {
      plans.closing.abort(new Error('the daemon stops'));
      await Promise.all([...plans.all.values()].flatMap(({ work }) => (work ? [work.ended] : [])));
      await Promise.allSettled([...plans.all.values()].map(({ saving }) => saving));
    },
  };
}

function add({ all }: Plans, stored: StoredPlan): Plan {
  const plan: Plan = {
    ...stored,
    tasks: [...stored.tasks],
    images: new Map(),
    watchers: new Set(),
    work: undefined,
    saving: Promise.resolve(),
  };
  all.set(plan.id, plan);
  return plan;
}

/** Writes one state after the other, so that the last one counts. */
function save({ deps }: Plans, plan: Plan): Promise<void> {
  const write = (): Promise<void> => {
    const { id, createdAtMs, state, request, tasks } = plan;
    return deps.files.save({ version: 1, id, createdAtMs, state, request, tasks: [...tasks] });
  };
  plan.saving = plan.saving.then(write, write);
  return plan.saving;
}

function announce(plans: Plans, plan: Plan): void {
  const open = [...plans.all.values()].flatMap(({ state, tasks }) => (state === 'running' ? tasks : []));
  plans.deps.metrics.set('quarry_prefetch_open_tasks', open.filter(isOpenTask).length);
  for (const watcher of plan.watchers) watcher();
}

function inBackground(plans: Plans, plan: Plan, work: (signal: AbortSignal) => Promise<void>): void {
  const { logger } = plans.deps;
  const ending = new AbortController();
  const signal = AbortSignal.any([ending.signal, plans.closing.signal]);
  const ended = work(signal)
    .catch((error: unknown) => {
      if (signal.aborted) return;
      logger.error('cannot continue a prefetch', { plan: plan.id, error });
      if (plan.state === 'running') plan.state = 'incomplete';
      save(plans, plan).catch((cause: unknown) =>
        logger.error('cannot save a prefetch', { plan: plan.id, error: cause }),
      );
    })
    .finally(() => {
      if (plan.work?.ending === ending) plan.work = undefined;
      if (!plans.closing.signal.aborted) announce(plans, plan);
    });
  plan.work = { ending, ended };
}

async function run(plans: Plans, plan: Plan, signal: AbortSignal): Promise<void> {
  const { deps } = plans;
  await findImages(deps, plan, signal);
  await runPlan(
    deps,
    { tasks: plan.tasks, images: plan.images },
    { signal, save: () => save(plans, plan), onPolled: () => announce(plans, plan) },
  );
  const failures = plan.tasks.filter(({ state }) => state !== 'complete').length;
  plan.state = failures === 0 ? 'complete' : 'incomplete';
  deps.metrics.count('quarry_prefetch_plans_total', 1, { result: plan.state });
  deps.logger.info('prefetch finished', { plan: plan.id, state: plan.state, tasks: plan.tasks.length, failures });
  await save(plans, plan);
}

function release(plans: Plans, plan: Plan, onRound: () => void): void {
  inBackground(plans, plan, (signal) =>
    releaseTasks(plans.deps, plan.tasks, {
      signal,
      async onRound() {
        await save(plans, plan);
        onRound();
      },
    }),
  );
}

/** Looks up the images of a plan. The tasks of an image that is not found fail. */
async function findImages(deps: PrefetchDeps, plan: Plan, signal: AbortSignal): Promise<void> {
  const { clock, logger } = deps;
  const found = new Map(plan.images);
  const giveUpAtMs = clock.now() + FIND_TIMEOUT_MS;
  for (const image of new Set(plan.tasks.filter(isOpenTask).map((task) => task.image))) {
    while (!found.has(image)) {
      try {
        found.set(image, await deps.find(image, { signal }));
      } catch (error) {
        signal.throwIfAborted();
        if (clock.now() < giveUpAtMs) {
          await clock.sleep(FIND_EVERY_MS, { signal });
          continue;
        }
        logger.warn('an image of a prefetch does not exist any more', { plan: plan.id, image, error });
        const reason = messageOf(error);
        for (const [index, task] of plan.tasks.entries())
          if (task.image === image && isOpenTask(task)) plan.tasks[index] = { ...task, state: 'failed', reason };
        break;
      }
    }
  }
  plan.images = found;
  for (const [index, task] of plan.tasks.entries()) {
    const manifest = found.get(task.image)?.manifest.id;
    if (manifest === undefined || manifest === task.manifest) continue;
    const isChanged = task.manifest !== undefined;
    plan.tasks[index] = { ...task, manifest, ...(isChanged ? { state: 'waiting', presentBytes: 0 } : {}) };
  }
}

function forgetOldest({ deps, all }: Plans): void {
  const ended = [...all.values()].filter(({ work }) => !work).sort((a, b) => a.createdAtMs - b.createdAtMs);
  for (const { id } of ended.slice(0, Math.max(0, all.size - MAX_PLANS))) {
    all.delete(id);
    deps.files
      .remove(id)
      .catch((error: unknown) => deps.logger.warn('cannot delete an old prefetch', { plan: id, error }));
  }
}

function reportOf({ id, createdAtMs, state, tasks }: Plan): PrefetchReport {
  const nodes = tasks.map(({ manifest: _manifest, ...node }) => node);
  return { id, createdAtMs, state, nodes, coverage: coverageOf(nodes) };
}

function tasksOf(
  members: Parameters<typeof chooseTargets>[0],
  request: PrefetchRequest,
  image: string,
  { record, manifest }: PrefetchImage,
): PlanTask[] {
  const { chosen, unknown } = chooseTargets(members, request, imageRef(image));
  const nodes = members.filter(({ role }) => role === 'node');
  if (nodes.length === 0)
    throw new DaemonError('DAEMON_NO_NODES', 'no other compute host is connected', {
      canRetry: true,
    });
  if (unknown.length > 0) {
    const there = nodes.map(({ peer, zone }) => `${peer} (${zone})`).join(', ');
    const message = `no such host or zone: ${unknown.join(', ')}. Connected hosts: ${there}`;
    throw new DaemonError('DAEMON_BAD_REQUEST', message, { details: { unknown } });
  }
  return chosen.map(({ peer, zone }) => ({
    image,
    peer,
    zone,
    state: 'waiting',
    wantedBytes: record.imageBytes,
    presentBytes: 0,
    manifest: manifest.id satisfies ManifestId,
  }));
}

function summaryOf({ id, createdAtMs, state, tasks }: Plan): PrefetchSummary {
  const sum = (of: 'wantedBytes' | 'presentBytes'): number => tasks.reduce((total, task) => total + task[of], 0);
  return {
    id,
    createdAtMs,
    state,
    images: [...new Set(tasks.map(({ image }) => image))],
    tasks: tasks.length,
    complete: tasks.filter((task) => task.state === 'complete').length,
    wantedBytes: sum('wantedBytes'),
    presentBytes: sum('presentBytes'),
  };
}

/** Returns an id from the time in seconds and a random suffix, so that ids sort by time. */
function nameOf(createdAtMs: number, random: Random): string {
  const second = new Date(createdAtMs).toISOString().slice(0, 19).replace(/\D/g, '');
  return `${second.slice(0, 8)}-${second.slice(8)}-${Buffer.from(random.bytes(2)).toString('hex')}`;
}
