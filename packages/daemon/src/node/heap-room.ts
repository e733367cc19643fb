import { setFlagsFromString } from 'node:v8';
import type { Clock } from '@quarry/runtime';

const SMALL_HEAP = '--optimize-for-size';

/** How eagerly V8 collects. */
const FLAGS = {
  /** A node that waits is a guest on the hypervisor, and its heap stays small. */
  idle: [SMALL_HEAP, '--heap-growing-percent=0'],
  /**
   * The heap may double before V8 collects everything. V8 also counts the buffers of pieces, which come and go all the
   * time. With less room four hosts spend a sixth of their CPU on garbage collection.
   */
  busy: ['--no-optimize-for-size', '--heap-growing-percent=100'],
} as const;

/** Time after the last piece. */
const QUIET_MS = 10_000;

/**
 * The returned function lets the heap grow. Call it for each piece that arrives or leaves.
 * V8 reads these flags whenever it decides how often to collect
 * (Heap::ShouldOptimizeForMemoryUsage, MemoryController::GrowingFactor). Undefined if the process was not started with
 * a small heap.
 */
export function createHeapRoom(
  deps: { readonly clock: Clock },
  { execArgv, setFlags = setFlagsFromString }: { execArgv: readonly string[]; setFlags?: (flags: string) => void },
): (() => void) | undefined {
  const { clock } = deps;
  if (!execArgv.includes(SMALL_HEAP)) return undefined;
  let isBusy = false;
  let lastAtMs = 0;
  const restAfter = (ms: number): void => {
    clock.after(ms, () => {
      const leftMs = lastAtMs + QUIET_MS - clock.now();
      if (leftMs > 0) return restAfter(leftMs);
      isBusy = false;
      for (const flag of FLAGS.idle) setFlags(flag);
    });
  };
  return () => {
    lastAtMs = clock.now();
    if (isBusy) return;
    isBusy = true;
    restAfter(QUIET_MS);
    for (const flag of FLAGS.busy) setFlags(flag);
  };
}
