import { setFlagsFromString } from 'node:v8';
import type { Clock } from '@quarry/runtime';

const SMALL_HEAP = '--optimize-for-size';

/**
 * While this host is receiving or ingesting an image, the heap is allowed to triple between full garbage collections.
 * V8 counts every buffer from a socket or thread as heap growth, so with the default limit it would collect constantly.
 */
const BUSY_FLAGS = ['--no-optimize-for-size', '--heap-growing-percent=200'];

/** The idle flags are restored after this long without transfer activity. */
const QUIET_MS = 10_000;

/**
 * Returns a function that temporarily lets the heap grow. Call it every few seconds while an image is being
 * transferred. V8 reads these flags each time it decides how often to collect (Heap::ShouldOptimizeForMemoryUsage,
 * MemoryController::GrowingFactor).
 */
export function createHeapGrowth(
  deps: { readonly clock: Clock },
  { execArgv, setFlags = setFlagsFromString }: { execArgv: readonly string[]; setFlags?: (flags: string) => void },
): () => void {
  const { clock } = deps;
  // An idle node competes with instances for the host's memory, so restore the normal heap limits.
  const idleFlags = [...execArgv.filter((flag) => flag === SMALL_HEAP), '--heap-growing-percent=0'];
  let isBusy = false;
  let lastAtMs = 0;
  const restAfter = (ms: number): void => {
    clock.after(ms, () => {
      const leftMs = lastAtMs + QUIET_MS - clock.now();
      if (leftMs > 0) return restAfter(leftMs);
      isBusy = false;
      for (const flag of idleFlags) setFlags(flag);
    });
  };
  return () => {
    lastAtMs = clock.now();
    if (isBusy) return;
    isBusy = true;
    restAfter(QUIET_MS);
    for (const flag of BUSY_FLAGS) setFlags(flag);
  };
}
