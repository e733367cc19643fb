/** Shares this host's origin read slots among its callers. */
import type { OriginReadLimiter } from '@quarry/content';
import { abortable, createKeyedSemaphore } from '@quarry/runtime';
import type { Clock, AbortOptions } from '@quarry/runtime';
import type { Demand, Read } from './quota-requests.ts';

/**
 * A read loses its slot when its consumer falls `MAX_LAG_MS` behind a rate of `MIN_BYTES_PER_MS`. Because the read
 * stays open at the origin anyway, the slot is taken away only while another caller on this host is waiting. The
 * tracker handles fairness between hosts.
 */
const MAX_LAG_MS = 3000;
const MIN_BYTES_PER_MS = 2000;
const CHECK_MS = 500;
/**
 * The rate at which a read that lost its slot continues until it gets a new one. It cannot stop entirely, because
 * Glance and its proxies close connections that are not being read.
 */
const TRICKLE_BYTES_PER_MS = 100;

interface Requests {
  readonly take: (read: Read, bytes: number, options: AbortOptions) => Promise<void>;
  readonly refresh: () => void;
}

export function createReadOpener(
  clock: Clock,
  demand: Demand,
  requests: Requests,
): OriginReadLimiter['openOriginRead'] {
  const callers = new WeakMap<Read, string | undefined>();
  // For fairness, each caller can have only one new read and one resuming read in the tracker's queue.
  const newReads = createKeyedSemaphore(1);
  const continuing = createKeyedSemaphore(1);
  let lastId = 0;
  const leave = (read: Read): void => {
    if (demand.reads.delete(read)) requests.refresh();
  };
  const requestSlot = async (caller: string | undefined, options: AbortOptions): Promise<Read> => {
    const read: Read = { id: (lastId += 1), hasSlot: false };
    callers.set(read, caller);
    demand.reads.add(read);
    await requests.take(read, 0, options).catch((error: unknown) => {
      leave(read);
      throw error;
    });
    return read;
  };

  return async ({ caller, signal } = {}) => {
    const request = (): Promise<Read> => requestSlot(caller, { signal });
    let read = await (caller === undefined ? request() : newReads(caller, request, { signal }));
    const released = new AbortController();
    let lagMs = 0;
    let isRequesting = false;
    let cancel = (): void => {};
    let wake = (): void => {};
    const requestAgain = async (): Promise<void> => {
      isRequesting = true;
      read = await continuing(caller, () => requestSlot(caller, released), released);
      lagMs = 0;
      isRequesting = false;
      if (released.signal.aborted) leave(read);
      wake();
    };
    const checkLag = (): void => {
      const isWanted = demand.reads.values().some((other) => !other.hasSlot && callers.get(other) !== caller);
      if (isWanted && read.hasSlot) leave(read);
      cancel = clock.after(CHECK_MS, checkLag);
    };
    return {
      async take(bytes, options = {}) {
        if (!demand.reads.has(read)) {
          if (!isRequesting) requestAgain().catch(() => wake()); // released, or `take` below reports the error
          let stop = (): void => {};
          await abortable(options.signal, (resolve) => {
            wake = resolve;
            return (stop = clock.after(bytes / TRICKLE_BYTES_PER_MS, resolve));
          });
          stop();
        }
        await requests.take(read, bytes, options);
      },
      awaitConsumer(bytes) {
        const dueMs = clock.now() + bytes / MIN_BYTES_PER_MS - lagMs;
        cancel = clock.after(Math.max(0, dueMs + MAX_LAG_MS - clock.now()), checkLag);
        return () => {
          cancel();
          lagMs = Math.min(MAX_LAG_MS, Math.max(0, clock.now() - dueMs));
        };
      },
      release() {
        cancel();
        released.abort(null);
        leave(read);
      },
    };
  };
}
