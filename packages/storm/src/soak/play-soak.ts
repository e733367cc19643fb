import { messageOf } from '@quarry/runtime';
import type { Abortable, Clock, Random } from '@quarry/runtime';

/** Performs a step. Returns the number of compared and of wrong bytes if the step downloads an image. */
export type PerformStep = (
  step: SoakStep,
  options: Abortable,
) => Promise<{ compared: number; wrong: number } | undefined>;

export interface PlayedSoak {
  readonly seconds: number;
  /** Number of successful steps. */
  readonly done: Readonly<Record<SoakStep['kind'], number>>;
  readonly kills: number;
  /** Images of boots and unshelves, compared with their source. */
  readonly comparedBytes: number;
  readonly wrongBytes: number;
  readonly failures: { readonly step: SoakStep; readonly atSeconds: number; readonly message: string }[];
}

export interface PlaySoakOptions extends SoakPlanOptions {
  readonly durationMs: number;
  /** Maximum number of steps at the same time. */
  readonly concurrent: number;
  readonly signal: AbortSignal;
  readonly onStep?: (played: PlayedSoak) => void;
}

/** Delay after an error, because the next step may fail immediately, too. */
const AFTER_FAILURE_MS = 1000;

/** Performs steps until the time is over, and waits for the last ones. */
export async function playSoak(
  deps: { readonly clock: Clock; readonly random: Random; readonly performStep: PerformStep },
  options: PlaySoakOptions,
): Promise<PlayedSoak> {
  const { clock, performStep } = deps;
  const { signal, durationMs } = options;
  const plan = createSoakPlan(deps.random, options);
  const startMs = clock.now();
  const done: Record<SoakStep['kind'], number> = { boot: 0, shelve: 0, unshelve: 0, delete: 0, restart: 0 };
  const failures: PlayedSoak['failures'] = [];
  const sums = { kills: 0, comparedBytes: 0, wrongBytes: 0 };
  const played = (): PlayedSoak => ({ done, failures, seconds: (clock.now() - startMs) / 1000, ...sums });
  const underWay = new Set<Promise<void>>();

  const perform = async (step: SoakStep): Promise<void> => {
    let isDone = false;
    try {
      const { compared = 0, wrong = 0 } = (await performStep(step, { signal })) ?? {};
      isDone = wrong === 0;
      done[step.kind] += 1;
      sums.comparedBytes += compared;
      sums.wrongBytes += wrong;
      if (step.kind === 'restart' && !step.isClean) sums.kills += 1;
    } catch (error) {
      if (signal.aborted) return;
      failures.push({ step, atSeconds: (clock.now() - startMs) / 1000, message: messageOf(error) });
      await clock.sleep(AFTER_FAILURE_MS, { signal }).catch(() => {}); // the loop below sees the signal
    } finally {
      plan.end(step, isDone);
    }
    options.onStep?.(played());
  };
  while (clock.now() - startMs < durationMs && !signal.aborted) {
    const step = underWay.size < options.concurrent ? plan.begin() : undefined;
    if (step) {
      const work: Promise<void> = perform(step).finally(() => underWay.delete(work));
      underWay.add(work);
    } else if (underWay.size > 0) await Promise.race(underWay);
    else throw new TypeError('no step runs, and none can begin');
  }
  await Promise.all(underWay);
  signal.throwIfAborted();
  return played();
}

/** A step of a soak. */
export type SoakStep =
  /** Creates an instance from the base image. */
  | { readonly kind: 'boot'; readonly host: number; readonly instance: number }
  /** Uploads a snapshot of the disk, which has changed since the last one. */
  | { readonly kind: 'shelve'; readonly host: number; readonly instance: number }
  | { readonly kind: 'unshelve'; readonly host: number; readonly instance: number }
  /** Deletes the snapshot: after an unshelve, or (`isLast`) because the user deletes the shelved instance. */
  | { readonly kind: 'delete'; readonly host: number; readonly instance: number; readonly isLast: boolean }
  /** Restarts the daemon after SIGTERM (`isClean`) or SIGKILL. */
  | { readonly kind: 'restart'; readonly host: number; readonly isClean: boolean };

/**
 * Chooses the next step at random: a state machine without time. The caller reports when a step has ended. Several
 * steps can run at the same time, but only one for each instance, and none on a host that restarts.
 */
export interface SoakPlan {
  /** Undefined: another step must end first. */
  begin(): SoakStep | undefined;
  /** If the step failed (`isDone` is false), its instance is not used any more. */
  end(step: SoakStep, isDone: boolean): void;
}

export interface SoakPlanOptions {
  readonly hosts: number;
  /** Number of instances at any time. */
  readonly instances: number;
  /** Hosts that may restart. The others show what grows during the whole soak. */
  readonly restartable: readonly number[];
}

type InstanceState = 'new' | 'running' | 'shelved' | 'restored';

/** Relative frequency of steps. */
const WEIGHTS: Readonly<Record<SoakStep['kind'] | 'destroy', number>> = {
  boot: 4,
  shelve: 4,
  unshelve: 6,
  delete: 8,
  destroy: 0.5,
  restart: 0.7,
};
/** After this number of steps without a restart, a host gets no more work, so that it can restart. */
const MAX_BETWEEN_RESTARTS = 40;
/** Part of the unshelves that use the host of the shelve. */
const SAME_HOST = 0.25;

export function createSoakPlan(random: Random, { hosts, instances, restartable }: SoakPlanOptions): SoakPlan {
  const states = new Map<number, { state: InstanceState; host: number }>();
  const busyInstances = new Set<number>();
  const worksOf = Array.from({ length: hosts }, () => 0);
  const restarting = new Set<number>();
  let nextInstance = 0;
  let sinceRestart = 0;
  /** Host that gets no more work. */
  let due: number | undefined;
  const anyHost = (): number => Math.floor(random.next() * hosts);
  const replace = (instance: number | undefined): void => {
    if (instance !== undefined) states.delete(instance);
    states.set(nextInstance, { state: 'new', host: anyHost() });
    nextInstance += 1;
  };
  for (let i = 0; i < instances; i += 1) replace(undefined);

  const possible = (): (readonly [SoakStep, number])[] => {
    const found: (readonly [SoakStep, number])[] = [];
    for (const [instance, { state, host }] of states) {
      if (busyInstances.has(instance)) continue;
      const target = state === 'shelved' && random.next() >= SAME_HOST ? anyHost() : host;
      if (restarting.has(target) || target === due) continue;
      if (state === 'new') found.push([{ kind: 'boot', host: target, instance }, WEIGHTS.boot]);
      if (state === 'running') found.push([{ kind: 'shelve', host, instance }, WEIGHTS.shelve]);
      if (state === 'restored') found.push([{ kind: 'delete', host, instance, isLast: false }, WEIGHTS.delete]);
      if (state === 'shelved') {
        found.push([{ kind: 'unshelve', host: target, instance }, WEIGHTS.unshelve]);
        found.push([{ kind: 'delete', host: target, instance, isLast: true }, WEIGHTS.destroy]);
      }
    }
    if (restarting.size > 0) return found;
    for (const host of restartable.filter((each) => worksOf[each] === 0)) {
      const restart: SoakStep = { kind: 'restart', host, isClean: random.next() < 0.5 };
      if (host === due) return [[restart, 1]];
      found.push([restart, WEIGHTS.restart]);
    }
    return found;
  };

  return {
    begin() {
      if (sinceRestart >= MAX_BETWEEN_RESTARTS) due ??= restartable[Math.floor(random.next() * restartable.length)];
      const choices = possible();
      const step = weighted(choices, random);
      if (!step) return undefined;
      sinceRestart += 1;
      if (step.kind === 'restart') {
        restarting.add(step.host);
        sinceRestart = 0;
        due = undefined;
      } else {
        busyInstances.add(step.instance);
        worksOf[step.host] = (worksOf[step.host] ?? 0) + 1;
      }
      return step;
    },
    end(step, isDone) {
      if (step.kind === 'restart') {
        restarting.delete(step.host);
        return;
      }
      worksOf[step.host] = (worksOf[step.host] ?? 0) - 1;
      busyInstances.delete(step.instance);
      const was = states.get(step.instance);
      if (!was) throw new TypeError(`instance ${step.instance} is not of this plan`);
      if (!isDone || (step.kind === 'delete' && step.isLast)) return replace(step.instance);
      const after: Record<Exclude<SoakStep['kind'], 'restart'>, InstanceState> = {
        boot: 'running',
        shelve: 'shelved',
        unshelve: 'restored',
        delete: 'running',
      };
      states.set(step.instance, { state: after[step.kind], host: step.host });
    },
  };
}

function weighted(choices: readonly (readonly [SoakStep, number])[], random: Random): SoakStep | undefined {
  let left = random.next() * choices.reduce((sum, [, weight]) => sum + weight, 0);
  for (const [step, weight] of choices) {
    left -= weight;
    if (left < 0) return step;
  }
  return choices.at(-1)?.[0];
}
