import type { TestNetwork } from '@quarry/rig';
import { messageOf, unlessAborted } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import type { Storm, StormFault, StormShelve, StormUnshelve } from '@quarry/scenario';
import type { MethodRun, ProcessFault } from '../download-method.ts';
import type { LoadTestGlance } from '../glance/load-test-glance.ts';

export interface RunDeps {
  readonly clock: Clock;
  readonly network: TestNetwork;
  readonly glance: LoadTestGlance;
  readonly methodRun: MethodRun;
}

export interface RunOptions {
  /** Returns the output file for an unshelve. */
  readonly fileOf: (index: number) => string;
  /** Unshelves that have not finished by this time fail. */
  readonly limitMs: number;
  readonly signal: AbortSignal;
  readonly onEnded: (finished: number) => void;
}

export interface UnshelveOutcome {
  readonly host: number;
  readonly image: number;
  readonly atMs: number;
  /** Relative to the start of the storm. */
  readonly endedMs: number | undefined;
  readonly failure: string | undefined;
}

export interface StormResult {
  readonly unshelves: readonly UnshelveOutcome[];
  readonly notes: readonly string[];
}

/**
 * Starts every unshelve, shelve and fault at its scheduled time. Resolves when all unshelves have ended, or after
 * `limitMs`. Faults without an end time remain in effect, so the caller must reset the links and Glance.
 * @throws the signal's reason
 */
export async function runStorm(storm: Storm, deps: RunDeps, options: RunOptions): Promise<StormResult> {
  const { clock, glance, methodRun } = deps;
  const { signal } = options;
  const timeout = new AbortController();
  const running = AbortSignal.any([signal, timeout.signal]);
  const cancelLimit = clock.after(options.limitMs, () =>
    timeout.abort(new Error(`timed out after ${Math.round(options.limitMs / 1000)} s`)),
  );
  const killControllers = new Map<number, AbortController>();
  const killControllerOf = (host: number): AbortController => {
    const known = killControllers.get(host) ?? new AbortController();
    killControllers.set(host, known);
    return known;
  };
  const isDead = (host: number): boolean => killControllerOf(host).signal.aborted;
  const notes = new Set<string>();
  const startMs = clock.now();
  const sinceStart = (): number => clock.now() - startMs;
  const outcomes: UnshelveOutcome[] = storm.unshelves.map(({ host, image, atMs }) => {
    return { host, image, atMs, endedMs: undefined, failure: 'the unshelve never started' };
  });
  /** Maps each image that is shelved during the storm to a promise of whether the shelve succeeded. */
  const shelved = new Map(storm.shelves.map(({ image }) => [image, Promise.withResolvers<boolean>()]));
  /** Aborted once all unshelves have ended, so that any later faults are skipped. */
  const over = new AbortController();
  let finished = 0;
  let ended = 0;

  const unshelve = async (wanted: StormUnshelve, index: number): Promise<void> => {
    const { host, image } = wanted;
    let { atMs } = wanted;
    const end = (failure: string | undefined): void => {
      const endedMs = failure === undefined ? sinceStart() : undefined;
      outcomes[index] = { host, image, atMs, endedMs, failure };
      if (failure === undefined) finished += 1;
      ended += 1;
      options.onEnded(finished);
      if (ended === storm.unshelves.length) over.abort();
    };
    if (isDead(host)) return end('the host was down');
    const hostSignal = AbortSignal.any([running, killControllerOf(host).signal]);
    // If the image is still being shelved, wait until it is in Glance.
    const shelving = glance.id(image) === undefined ? shelved.get(image) : undefined;
    try {
      if (shelving) {
        const hasImage = await unlessAborted(shelving.promise, { signal: hostSignal });
        atMs = sinceStart();
        if (!hasImage) return end('the image was not shelved');
      }
      await methodRun.unshelve(wanted, options.fileOf(index), { signal: hostSignal });
      end(undefined);
    } catch (error) {
      end(isDead(host) ? 'the host was killed' : messageOf(error));
    }
  };

  const shelve = async (wanted: StormShelve): Promise<void> => {
    const { host, image } = wanted;
    let hasImage = false;
    try {
      if (isDead(host)) return void notes.add(`skipped a shelve on ${storm.hosts[host]?.name}: the host was down`);
      await methodRun.shelve(wanted, { signal: AbortSignal.any([running, killControllerOf(host).signal]) });
      hasImage = true;
    } finally {
      shelved.get(image)?.resolve(hasImage);
    }
  };

  const inject = async (fault: ProcessFault): Promise<void> => {
    if (fault.kind === 'kill') killControllerOf(fault.host).abort(new Error('the host was killed'));
    if (fault.kind === 'restart') killControllers.delete(fault.host);
    if (!(await methodRun.fault(fault, { signal: running })))
      notes.add(`the "${fault.kind}" fault is not supported with this download method`);
  };

  // The sort is stable, so faults run before other events that are scheduled for the same time.
  const events: readonly StormEvent[] = [
    ...storm.faults.flatMap((fault) => eventsOfFault(fault, { ...deps, inject }, storm.limitMs, { signal: running })),
    ...storm.shelves.map((each) => ({ kind: 'shelve', atMs: each.atMs, run: () => shelve(each) })),
    ...storm.unshelves.map((each, index) => ({ kind: 'unshelve', atMs: each.atMs, run: () => unshelve(each, index) })),
  ].toSorted((a, b) => a.atMs - b.atMs);
  const unshelves: Promise<void>[] = [];
  const others: Promise<void>[] = [];
  try {
    for (const event of events) {
      const waitMs = event.atMs - sinceStart();
      if (waitMs > 0) await clock.sleep(waitMs, { signal: AbortSignal.any([running, over.signal]) });
      const task = event.run().catch((error: unknown) => {
        if (!running.aborted) notes.add(`${event.kind} at ${Math.round(event.atMs)} ms: ${messageOf(error)}`);
      });
      (event.kind === 'unshelve' ? unshelves : others).push(task);
    }
    await Promise.all(unshelves);
  } catch (error) {
    if (!timeout.signal.aborted && !over.signal.aborted) throw error;
    await Promise.all(unshelves);
  } finally {
    cancelLimit();
    timeout.abort(new Error('the load test has finished'));
  }
  await Promise.all(others);
  signal.throwIfAborted();
  return { unshelves: outcomes, notes: [...notes] };
}

interface StormEvent {
  readonly kind: string;
  readonly atMs: number;
  run(): Promise<void>;
}

/**
 * Returns the events for a fault. The harness injects and clears link and Glance faults itself, and passes all other
 * faults to `inject`.
 */
function eventsOfFault(
  fault: StormFault,
  { network, glance, inject }: RunDeps & { readonly inject: (fault: ProcessFault) => Promise<void> },
  limitMs: number,
  abortOptions: Abortable,
): StormEvent[] {
  const { kind, atMs } = fault;
  const until = (untilMs: number, set: (isOn: boolean) => Promise<void>): StormEvent[] => [
    { kind, atMs, run: () => set(true) },
    ...(untilMs < limitMs ? [{ kind, atMs: untilMs, run: () => set(false) }] : []),
  ];
  if (kind === 'slowLink')
    return until(fault.untilMs, (isOn) => network.setLinkFactor(fault.host, isOn ? fault.factor : 1, abortOptions));
  if (kind === 'partition')
    return until(fault.untilMs, (isOn) => network.setPartitioned(fault.hosts, isOn, abortOptions));
  if (kind === 'originFails')
    return until(fault.untilMs, (isOn) => glance.setFailing(isOn ? fault.how : 'works', abortOptions));
  return [{ kind, atMs, run: () => inject(fault) }];
}
