import { hasChunk, type ChunkSet, type PackId, type PackStore } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { hasRun } from '../image-layout.ts';
import type { ImageStep, StepPart, VerifiedStep } from '../image-steps.ts';
import { imageDefaults } from '../options.ts';

export interface StreamedStepsDeps {
  readonly clock: Clock;
  readonly arrivals: Arrivals;
  /** A counter that grows when data of the image arrives, even a part of a piece. */
  readonly comes: () => number;
  /** Like `comes`, but also grows while other hosts receive the image. */
  readonly moves: () => number;
  /** The bytes of a step whose chunks are all here, hashed. */
  readonly load: (step: ImageStep) => Promise<Uint8Array>;
  /** Reads a step from the origin and verifies it. */
  readonly rescue: ((step: ImageStep) => Promise<Uint8Array>) | undefined;
  /** Requests these steps before the rest of the image. */
  readonly hurry: (steps: readonly ImageStep[]) => void;
  /** Called at the end, also after an error. Aborts the signal and ends the arrivals. */
  readonly stop: () => void;
}

interface UnderWay {
  readonly step: ImageStep;
  readonly loading: Promise<Uint8Array | undefined>;
  readonly turn: Turn;
}

/** Resolves when a step is being loaded or was given up. Then the next step may be loaded. */
type Turn = PromiseWithResolvers<void>;

const LATE = Symbol('late');

/**
 * The steps of an image that is being fetched, in order, each as soon as its chunks are here. Some steps are read
 * ahead, but none before the steps in front of it are here, so that data waits on disk and not in memory.
 * If the next step does not come, and nothing else of the image does for `stallMs`, it is read from the origin, with
 * the same time limit; then IMAGE_STALLED. After each such stall the limit is shorter, until a step arrives by itself,
 * so that a reader that depends on the origin makes progress. The first step never comes from the origin: a reader
 * without any data can go there itself. When this ends, no work is under way.
 */
export async function* streamedSteps(
  deps: StreamedStepsDeps,
  steps: AsyncIterable<ImageStep>,
  options: { readonly stallMs: number; readonly signal: AbortSignal },
): AsyncGenerator<VerifiedStep, void, undefined> {
  const { clock, arrivals, comes, moves, rescue } = deps;
  const { stallMs, signal } = options;
  const underWay: UnderWay[] = [];
  const abandoned: Promise<unknown>[] = [];
  let isFirst = true;
  let firstStep: ImageStep | undefined;
  const firstTaken = Promise.withResolvers<void>();
  let stalls = 0;

  const begin = async (step: ImageStep, before: Turn | undefined, turn: Turn): Promise<Uint8Array | undefined> => {
    try {
      if (step.parts.length > 0) await arrivals.until(step.parts);
      await before?.promise;
      turn.resolve();
      return step.parts.length === 0 ? undefined : await deps.load(step);
    } catch (error) {
      turn.resolve();
      if (!rescue || step === firstStep) throw error;
      await firstTaken.promise;
      if (signal.aborted) throw error;
      return await rescue(step).catch((cause: unknown) => {
        if (signal.aborted) throw cause;
        throw error;
      });
    }
  };
  /** Races the running fetch of a step against a read from the origin. */
  const getAnyhow = async ({ step, loading }: UnderWay): Promise<Uint8Array | undefined> => {
    let cause: unknown;
    const ways: Promise<Uint8Array | undefined>[] = [loading];
    if (rescue) {
      const rescuing = rescue(step);
      rescuing.catch((error: unknown) => (cause = error));
      abandoned.push(rescuing);
      ways.push(rescuing);
    }
    const got = await within(clock, Promise.any(ways), stallMs).catch((): typeof LATE => LATE);
    signal.throwIfAborted();
    if (got === LATE) throw stalled(step, stallMs, cause);
    return got;
  };
  const takeFirst = async (): Promise<VerifiedStep> => {
    const first = underWay[0] as UnderWay;
    const { step, loading } = first;
    let count = moves();
    let cancelHurry = (): void => {};
    /** Hurries only if nothing arrives: the extra fetches took most of the CPU time of twenty hosts at 20 Mbit/s. */
    const hurryWhenQuiet = (seen: number): void => {
      cancelHurry = clock.after(stallMs / HURRY_SHARE, () => {
        if (seen === comes()) deps.hurry(underWay.map((each) => each.step));
        else hurryWhenQuiet(comes());
      });
    };
    hurryWhenQuiet(comes());
    try {
      let bytes = await within(clock, loading, stallMs / 2 ** Math.min(stalls, MAX_HALVINGS));
      // Pieces come in any order: over a slow link the next one may come last. Hosts that read it from the origin
      // meanwhile would overload the store.
      while (bytes === LATE && count !== moves()) {
        count = moves();
        bytes = await within(clock, loading, stallMs);
      }
      if (bytes !== LATE) stalls = 0;
      else if (isFirst) throw stalled(step, stallMs, undefined);
      else {
        stalls += 1;
        abandoned.push(loading);
        bytes = await getAnyhow(first);
      }
      isFirst = false;
      firstTaken.resolve();
      first.turn.resolve();
      underWay.shift();
      return { offset: step.offset, length: step.length, bytes };
    } finally {
      cancelHurry();
    }
  };

  try {
    for await (const step of steps) {
      signal.throwIfAborted();
      firstStep ??= step;
      const turn = Promise.withResolvers<void>();
      const loading = begin(step, underWay.at(-1)?.turn, turn);
      loading.catch(() => {}); // awaited in order, unless an earlier step fails
      underWay.push({ step, loading, turn });
      while (underWay.length >= imageDefaults.stepsAhead) yield await takeFirst();
    }
    while (underWay.length > 0) {
      signal.throwIfAborted();
      yield await takeFirst();
    }
  } finally {
    deps.stop();
    firstTaken.resolve();
    await Promise.allSettled([...underWay.map(({ loading }) => loading), ...abandoned]);
  }
}

/** After `stallMs / HURRY_SHARE` without data, the awaited steps are requested before the rest. */
const HURRY_SHARE = 4;
const MAX_HALVINGS = 4;

async function within<T>(clock: Clock, work: Promise<T>, ms: number): Promise<T | typeof LATE> {
  let cancel = (): void => {};
  const late = new Promise<typeof LATE>((resolve) => (cancel = clock.after(ms, () => resolve(LATE))));
  try {
    return await Promise.race([work, late]);
  } finally {
    cancel();
  }
}

function stalled(step: ImageStep, stallMs: number, cause: unknown): ImageError {
  const why = cause === undefined ? '' : `. The origin answered: ${messageOf(cause)}`;
  const message = `${step.length} bytes at ${step.offset} did not arrive within ${stallMs / 1000} s${why}`;
  return new ImageError('IMAGE_STALLED', message, {
    details: { offset: step.offset, length: step.length, stallMs },
    cause,
    canRetry: true,
  });
}

/** Tracks which chunks of an image are present while it is fetched. */
export interface Arrivals {
  /** Whether all chunks of the parts are here. */
  has(parts: readonly StepPart[]): boolean;
  /** Whether all chunks of the parts arrived during this fetch, and so were just hashed. */
  hasBrought(parts: readonly StepPart[]): boolean;
  /** Resolves when all chunks of the parts are present. Rejects with the reason given to `end`. */
  until(parts: readonly StepPart[]): Promise<void>;
  /** How often something has arrived. */
  readonly count: number;
  /** Ends the transfer. Readers that wait for missing chunks, now or later, reject with `reason`. */
  end(reason: unknown): void;
  stop(): void;
}

interface Waiter {
  readonly parts: readonly StepPart[];
  readonly resolve: () => void;
  readonly reject: (reason: unknown) => void;
}

export function createArrivals(
  store: Pick<PackStore, 'present' | 'onPresent' | 'onAbsent'>,
  packs: ReadonlySet<PackId>,
): Arrivals {
  const known = new Map<PackId, ChunkSet>();
  const before = new Map(Array.from(packs, (pack) => [pack, store.present(pack)]));
  /** Packs that have changed since they were looked at. */
  const stale = new Set<PackId>();
  const waiters = new Set<Waiter>();
  let count = 0;
  let ended: { readonly reason: unknown } | undefined;

  const present = (pack: PackId): ChunkSet | undefined => {
    if (known.has(pack) && !stale.has(pack)) return known.get(pack);
    stale.delete(pack);
    // The store no longer lists a discarded pack, but a reader with a lease can still read it.
    const now = store.present(pack) ?? known.get(pack);
    if (now) known.set(pack, now);
    return now;
  };
  const has: Arrivals['has'] = (parts) =>
    parts.every(({ descriptor, firstChunk, count }) => hasRun(present(descriptor.id), firstChunk, count));
  const stopListening = [
    store.onAbsent((pack) => void stale.add(pack)),
    store.onPresent((pack) => {
      stale.add(pack);
      if (packs.has(pack)) count += 1;
      for (const waiter of waiters) {
        if (!waiter.parts.some(({ descriptor }) => descriptor.id === pack) || !has(waiter.parts)) continue;
        waiters.delete(waiter);
        waiter.resolve();
      }
    }),
  ];
  return {
    has,
    hasBrought: (parts) =>
      parts.every(({ descriptor: { id }, firstChunk, count }) => {
        const set = before.get(id);
        for (let chunk = firstChunk; set && chunk < firstChunk + count; chunk += 1)
          if (hasChunk(set, chunk)) return false;
        return true;
      }),
    async until(parts) {
      if (has(parts)) return;
      if (ended) throw ended.reason;
      await new Promise<void>((resolve, reject) => waiters.add({ parts, resolve, reject }));
    },
    get count() {
      return count;
    },
    end(reason) {
      ended ??= { reason };
      for (const { reject } of waiters) reject(ended.reason);
      waiters.clear();
    },
    stop() {
      for (const stop of stopListening) stop();
    },
  };
}
