// Fails any test file that leaks a socket, server, timer, worker or child process. In the daemon, the same leak would
// prevent the process from exiting on Ctrl-C.
import { afterAll, beforeAll } from 'vitest';

/** Only a file that leaks waits this long. */
const CLOSING_MS = 30_000;
const POLL_MS = 20;

/**
 * Counts the handles that keep this process alive, by kind. Vitest's own handles are counted both before and after the
 * tests, so they cancel out.
 */
function countActive(): Map<string, number> {
  const counts = new Map<string, number>();
  for (const kind of process.getActiveResourcesInfo()) counts.set(kind, (counts.get(kind) ?? 0) + 1);
  return counts;
}

let before = new Map<string, number>();

function leaked(): string[] {
  return [...countActive()].flatMap(([kind, count]) => {
    const extra = count - (before.get(kind) ?? 0);
    return extra > 0 ? [`${extra} x ${kind}`] : [];
  });
}

beforeAll(() => {
  before = countActive();
});

afterAll(async () => {
  const giveUpAtMs = performance.now() + CLOSING_MS;
  // Closed handles take a few event loop iterations to disappear.
  while (leaked().length > 0 && performance.now() < giveUpAtMs) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS).unref());
  }
  const left = leaked();
  if (left.length > 0)
    throw new Error(
      `This test file leaked handles: ${left.join(', ')}. Close or stop everything that it opens or starts.`,
    );
});
