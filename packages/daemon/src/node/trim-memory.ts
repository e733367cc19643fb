import type { Clock, Logger } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';

const TRIM_EVERY_MS = 60_000;

/**
 * Returns freed memory to the system once a minute. By itself, glibc only shrinks its heap from the top, so a single
 * allocation that outlives a busy period keeps all the free memory below it resident. Returns a function that stops the
 * timer.
 */
export function trimMemoryPeriodically({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }) {
  const trim = (): void => {
    try {
      callLibc('int malloc_trim(size_t)', 0);
      cancel = clock.after(TRIM_EVERY_MS, trim);
    } catch (error) {
      logger.debug('cannot return free memory to the system without glibc', { error });
    }
  };
  let cancel = clock.after(TRIM_EVERY_MS, trim);
  return (): void => cancel();
}
