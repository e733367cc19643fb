import { createSemaphore, within } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';

/** The maximum number of hosts that are queried concurrently. */
const CONCURRENT = 16;
const RESPONSE_TIMEOUT_MS = 5000;

/**
 * Sends a request to each host, with limited concurrency. `missed` is called for each host whose request fails or times
 * out. Rejects only if the signal is aborted, with the signal's reason.
 */
export async function requestFromEach<Host>(
  hosts: readonly Host[],
  { clock, signal }: { readonly clock: Clock; readonly signal?: AbortSignal | undefined },
  request: (host: Host, options: Abortable) => Promise<void>,
  missed: (host: Host, error: unknown) => void,
): Promise<void> {
  const slots = createSemaphore(CONCURRENT);
  const requestFromOne = async (host: Host): Promise<void> => {
    try {
      await within(clock, RESPONSE_TIMEOUT_MS, signal, (options) => request(host, options));
    } catch (error) {
      signal?.throwIfAborted();
      missed(host, error);
    }
  };
  await Promise.all(hosts.map((host) => slots.run(() => requestFromOne(host), { signal })));
}
