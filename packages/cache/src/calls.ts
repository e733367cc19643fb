/** Counts the calls of a cache. Closing rejects new calls and waits for the open ones. */
export interface Calls {
  /** Throws if the cache is closing, or if the signal has aborted. */
  check(signal?: AbortSignal): void;
  run<T>(signal: AbortSignal | undefined, work: () => Promise<T>): Promise<T>;
  readonly isClosing: boolean;
  /** Rejects all further calls. Resolves when the last open call has ended. */
  stop(): Promise<void>;
}

export function createCalls(closed: () => Error): Calls {
  let isClosing = false;
  let active = 0;
  let onIdle: (() => void) | undefined;
  const check: Calls['check'] = (signal) => {
    if (isClosing) throw closed();
    signal?.throwIfAborted();
  };
  return {
    check,
    async run(signal, work) {
      check(signal);
      active += 1;
      try {
        return await work();
      } finally {
        active -= 1;
        if (active === 0) onIdle?.();
      }
    },
    get isClosing() {
      return isClosing;
    },
    async stop() {
      isClosing = true;
      if (active > 0) await new Promise<void>((resolve) => (onIdle = resolve));
    },
  };
}

/** Runs functions with the same key one after the other, in the order of the calls. */
export interface KeyedLock<Key> {
  run<T>(key: Key, work: () => Promise<T>): Promise<T>;
  isBusy(key: Key): boolean;
}

export function createKeyedLock<Key extends string | number>(): KeyedLock<Key> {
  const last = new Map<Key, Promise<unknown>>();
  return {
    async run(key, work) {
      const before = last.get(key);
      const mine = before ? before.then(work, work) : work();
      last.set(key, mine);
      try {
        return await mine;
      } finally {
        if (last.get(key) === mine) last.delete(key);
      }
    },
    isBusy: (key) => last.has(key),
  };
}
