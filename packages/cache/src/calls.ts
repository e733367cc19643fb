/** Tracks in-flight cache operations, so that closing the cache can reject new ones and wait for the rest. */
export interface Calls {
  /** Throws if the cache is closing or the signal has been aborted. */
  check(signal?: AbortSignal): void;
  run<T>(signal: AbortSignal | undefined, work: () => Promise<T>): Promise<T>;
  readonly isClosing: boolean;
  /** Rejects all further calls, and resolves when the last in-flight call has finished. */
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

/** A mutex per key: functions with the same key run one at a time, in call order. */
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
