import { errorCode } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { lastUseKey } from './database-keys.ts';
import type { Database } from './database.ts';
import type { KnownPack } from './known-pack.ts';

/**
 * Persists the last-use times of packs. These times affect only the eviction order, so writes are delayed and batched.
 */
export interface Recency {
  noteUse(): void;
  /** Writes all pending last-use times immediately. */
  flush(): Promise<void>;
  close(): void;
}

export function createRecency(
  deps: {
    readonly clock: Clock;
    readonly logger: Logger;
    readonly database: Database;
    readonly takeTouched: () => readonly KnownPack[];
  },
  options: { readonly recencyDelayMs: number },
): Recency {
  let cancel: (() => void) | undefined;
  const flush = async (): Promise<void> => {
    cancel?.();
    cancel = undefined;
    const writes = deps.takeTouched().map(({ id, usedAt }) => {
      const value = Buffer.alloc(8);
      value.writeDoubleBE(usedAt);
      return { key: lastUseKey(id), value };
    });
    if (writes.length > 0) await deps.database.write(writes, { isDurable: false });
  };
  const flushInBackground = (): void => {
    flush().catch((error: unknown) => {
      deps.logger.warn('could not save the last-use times of packs', { error: errorCode(error) });
    });
  };
  return {
    noteUse() {
      cancel ??= deps.clock.after(options.recencyDelayMs, flushInBackground);
    },
    flush,
    close: () => cancel?.(),
  };
}
