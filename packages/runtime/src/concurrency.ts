export interface AbortOptions {
  readonly signal?: AbortSignal | undefined;
}

/** Like `AbortOptions`, but the signal is required. */
export interface Abortable {
  readonly signal: AbortSignal;
}

/**
 * Waits for a callback, or rejects with the signal's reason. `start` registers `resolve` and returns a cleanup
 * function, which is called if the signal is aborted first. `start` is not called if the signal is already aborted.
 */
export function abortable<T = void>(
  signal: AbortSignal | undefined,
  start: (resolve: (value: T) => void) => () => void,
): Promise<T> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) return reject(signal.reason);
    let isResolved = false;
    const onAbort = (): void => {
      cancel();
      reject(signal?.reason);
    };
    const cancel = start((value) => {
      isResolved = true;
      signal?.removeEventListener('abort', onAbort);
      resolve(value);
    });
    if (isResolved) return;
    if (signal?.aborted) onAbort();
    else signal?.addEventListener('abort', onAbort, { once: true });
  });
}

/** Waits for `work`, but rejects with the signal's reason on abort. The work itself is not canceled. */
export function unlessAborted<T>(work: Promise<T>, { signal }: AbortOptions): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal?.reason);
    if (signal?.aborted) onAbort();
    signal?.addEventListener('abort', onAbort, { once: true });
    void work.then(resolve, reject).finally(() => signal?.removeEventListener('abort', onAbort));
  });
}

/** Resolves when the signal is aborted. */
export function untilAborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener('abort', () => resolve(), { once: true });
  });
}

/** Runs at most `limit` functions concurrently, and queues the rest in FIFO order. */
export interface Semaphore {
  run<T>(work: () => Promise<T>, options?: AbortOptions): Promise<T>;
  /** Like `run`, but holds the slot until the result is disposed. Disposing it again has no effect. */
  acquire(options?: AbortOptions): Promise<Disposable>;
  readonly active: number;
  readonly waiting: number;
}

export function createSemaphore(limit: number): Semaphore {
  if (!Number.isInteger(limit) || limit < 1)
    throw new TypeError(`a semaphore's limit must be a positive integer, not ${limit}`);
  let active = 0;
  const queue = new Set<() => void>();
  const enter = (signal: AbortSignal | undefined): Promise<void> => {
    signal?.throwIfAborted();
    if (active < limit) {
      active += 1;
      return Promise.resolve();
    }
    return abortable(signal, (admit) => {
      queue.add(admit);
      return () => queue.delete(admit);
    });
  };
  const exit = (): void => {
    const [next] = queue;
    if (next) {
      queue.delete(next);
      next(); // the slot is handed over, so `active` is unchanged
    } else active -= 1;
  };
  return {
    async run(work, { signal } = {}) {
      await enter(signal);
      try {
        return await work();
      } finally {
        exit();
      }
    },
    async acquire({ signal } = {}) {
      await enter(signal);
      const held = new DisposableStack();
      held.defer(exit);
      return held;
    },
    get active() {
      return active;
    },
    get waiting() {
      return queue.size;
    },
  };
}

/**
 * Deduplicates concurrent calls with the same key, like groupcache's singleflight. The shared work is canceled once all
 * callers have canceled. Its signal is never aborted after the work finishes, because the result may still use it.
 */
export interface SingleFlight<T> {
  run(key: string, work: (signal: AbortSignal) => Promise<T>, options?: AbortOptions): Promise<T>;
  readonly size: number;
}

interface Flight<T> {
  readonly result: Promise<T>;
  readonly controller: AbortController;
  callers: number;
  hasEnded: boolean;
}

export function createSingleFlight<T>(): SingleFlight<T> {
  const flights = new Map<string, Flight<T>>();
  const start = (key: string, work: (signal: AbortSignal) => Promise<T>): Flight<T> => {
    const controller = new AbortController();
    const result = work(controller.signal).finally(() => {
      flight.hasEnded = true;
      if (flights.get(key)?.controller === controller) flights.delete(key);
    });
    result.catch(() => {}); // all callers may already have canceled
    const flight: Flight<T> = { result, controller, callers: 0, hasEnded: false };
    flights.set(key, flight);
    return flight;
  };
  return {
    async run(key, work, { signal } = {}) {
      signal?.throwIfAborted();
      const running = flights.get(key);
      const flight = running && !running.controller.signal.aborted ? running : start(key, work);
      flight.callers += 1;
      let leave: (() => void) | undefined;
      try {
        if (!signal) return await flight.result;
        const left = new Promise<never>((_, reject) => {
          leave = () => reject(signal.reason);
          signal.addEventListener('abort', leave, { once: true });
        });
        return await Promise.race([flight.result, left]);
      } finally {
        if (leave) signal?.removeEventListener('abort', leave);
        flight.callers -= 1;
        if (flight.callers === 0 && !flight.hasEnded) flight.controller.abort(signal?.reason);
      }
    },
    get size() {
      return flights.size;
    },
  };
}

/** Like `Promise.all`, but rejects only after all of the work has ended, so that the caller can then close its files. */
export async function allFinished<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work);
  return await Promise.all(work);
}

/** Returns a function that runs at most `limit` functions concurrently per key. */
export function createKeyedSemaphore(
  limit: number,
): <T>(key: unknown, work: () => Promise<T>, options?: AbortOptions) => Promise<T> {
  const semaphores = new Map<unknown, Semaphore>();
  return async (key, work, options) => {
    const semaphore = semaphores.get(key) ?? createSemaphore(limit);
    semaphores.set(key, semaphore);
    try {
      return await semaphore.run(work, options);
    } finally {
      if (semaphore.active === 0 && semaphores.get(key) === semaphore) semaphores.delete(key);
    }
  };
}
