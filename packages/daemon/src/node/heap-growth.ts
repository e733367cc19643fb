import { setFlagsFromString } from 'node:v8';
import type { Clock } from '@quarry/runtime';

const SMALL_HEAP = '--optimize-for-size';

/**
 * While this host receives or ingests an image, the heap may triple before V8 collects everything. V8 counts each buffer that comes
 * from a socket or a thread as growth, so with the usual limit it would collect all the time.
 */
const BUSY_FLAGS = ['--no-optimize-for-size', '--heap-growing-percent=200'];

/** Time after the last call. */
const QUIET_MS = 10_000;

/**
 * The returned function lets the heap grow. Call it every few seconds while an image passes.
 * V8 reads these flags whenever it decides how often to collect
 * (Heap::ShouldOptimizeForMemoryUsage, MemoryController::GrowingFactor).
 */
export function createHeapGrowth(
  deps: { readonly clock: Clock },
  { execArgv, setFlags = setFlagsFromString }: { execArgv: readonly string[]; setFlags?: (flags: string) => void },
): () => void {
  const { clock } = deps;
  // A node that waits is a guest on the hypervisor, so its heap gets its usual size again.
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
