import { systemClock, unlessAborted, type AbortOptions } from '@quarry/runtime';
import { PartError } from './part-error.ts';
import { within } from './timeouts.ts';

const LIMIT_MS = 120_000;
const FIRST_PAUSE_MS = 10;
const MAX_PAUSE_MS = 200;

/**
 * Resolves when `holds` returns true. An error in `holds` counts as false.
 * @throws PartError after two minutes, with the condition's source text and its last error
 */
export async function until(
  holds: () => boolean | Promise<boolean>,
  { signal = new AbortController().signal }: AbortOptions = {},
): Promise<void> {
  let lastError: unknown;
  const poll = async (options: { readonly signal: AbortSignal }): Promise<void> => {
    // The pauses grow, because polling a daemon costs more CPU time than most of the work that is being waited for.
    for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = Math.min(MAX_PAUSE_MS, pauseMs * 1.3)) {
      try {
        if (await unlessAborted(Promise.resolve(holds()), options)) return;
      } catch (error) {
        if (!options.signal.aborted) lastError = error;
      }
      await systemClock.sleep(pauseMs, options);
    }
  };
  await within(LIMIT_MS, `condition not met: ${String(holds)}`, { signal }, poll).catch((error: unknown) => {
    throw error instanceof PartError ? Object.assign(error, { cause: lastError }) : error;
  });
}
