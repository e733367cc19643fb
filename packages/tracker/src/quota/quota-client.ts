import type { ImageReads, SendQuota } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { abortable, TurnQueue } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions, TurnOptions } from '@quarry/runtime';
import type { Role } from '../members/member.ts';
import type { TrackerClient } from '../service.ts';
import { createLimitChoice } from './limit-choice.ts';
import { createReadOpener } from './origin-reads.ts';
import { createQuotaRequests } from './quota-requests.ts';
import type { Demand, Read } from './quota-requests.ts';
import { isLimit } from './quota-messages.ts';
import type { OriginLimit } from './quota-messages.ts';
import type { QuotaStatus } from './quota-state.ts';

/** This host's part of the limit on the link of the image store. */
export interface QuotaClient extends Pick<ImageReads, 'openOriginRead'> {
  /** For `createTransfer`. It never limits a node. */
  readonly sendQuota: SendQuota;
  /** The limit that applies now. A tracker on this host grants it. */
  readonly limit: () => OriginLimit;
  /** Replaces the configured limit. */
  setLimit(limit: OriginLimit): void;
  /** Follows the limit that the seeder which is the tracker has signed. */
  setSignedLimit(limit: OriginLimit): void;
  /** While the host is paused, its reads from the origin wait, and a seeder sends only urgent chunks. */
  setPaused(isPaused: boolean): void;
  /** Bytes that this host has read from the origin since its start, with or without a limit. */
  originBytes(): number;
  /** Time since the start in which at least one read from the origin waited for the limit or for a pause. */
  originWaitMs(): number;
  /** Undefined: there is no limit. */
  status(): QuotaStatus | undefined;
  /** Waiting and later calls reject with SWARM_CLOSED. */
  close(): void;
}

export function createQuotaClient(
  client: TrackerClient,
  deps: { readonly clock: Clock; readonly logger: Logger },
  options: { readonly role: Role; readonly limit: OriginLimit },
): QuotaClient {
  const demand: Demand = { isPaused: false, reads: new Set(), takers: new TurnQueue() };
  const limits = createLimitChoice(client, options.role, options.limit);
  const listeners = new Set<() => void>();
  let originBytes = 0;
  let isSendLimited = false;
  let isClosed = false;
  const limitsSending = (): boolean =>
    options.role === 'seeder' && (demand.isPaused || limits.current().bytesPerSecond < Infinity);
  const onRefresh = (): void => {
    if (isSendLimited === limitsSending()) return;
    isSendLimited = !isSendLimited;
    for (const listener of listeners) listener();
  };
  const requests = createQuotaRequests(client, { ...deps, onRefresh }, limits, demand);
  isSendLimited = limitsSending();

  /** Without `read` the bytes are for sending, and the first grant is enough. */
  const take = async (
    read: Read | undefined,
    bytes: number,
    { signal, isUrgent = false, owner }: AbortOptions & TurnOptions = {},
  ): Promise<number> => {
    const taken = await abortable<number>(signal, (resolve) => {
      const taker = { read, isUrgent, owner, bytes, resolve };
      if (isClosed) resolve(0);
      else demand.takers.add(taker);
      requests.refresh();
      return () => {
        if (demand.takers.delete(taker)) requests.refresh();
      };
    });
    if (isClosed) throw new SwarmError('SWARM_CLOSED', 'this host has left the cluster');
    return taken;
  };

  let waitingReads = 0;
  let waitedMs = 0;
  let countedAtMs = 0;
  const countWaiting = (added: number): number => {
    const nowMs = deps.clock.now();
    if (waitingReads > 0) waitedMs += nowMs - countedAtMs;
    waitingReads += added;
    countedAtMs = nowMs;
    return waitedMs;
  };

  return {
    originWaitMs: () => countWaiting(0),
    openOriginRead: createReadOpener(deps.clock, demand, {
      refresh: () => requests.refresh(),
      async take(read, bytes, abortOptions) {
        // Without a limit, the answer is late only because the thread has other work.
        const reads = demand.isPaused || isLimit(limits.current()) ? 1 : 0;
        countWaiting(reads);
        await take(read, bytes, abortOptions).finally(() => countWaiting(-reads));
        originBytes += bytes;
      },
    }),
    sendQuota: {
      isLimited: limitsSending,
      take: (maxBytes, takeOptions) => take(undefined, maxBytes, takeOptions),
      onChange(listener) {
        listeners.add(listener);
        return () => void listeners.delete(listener);
      },
    },
    limit: () => limits.current(),
    setLimit(limit) {
      limits.setOwn(limit);
      requests.refresh();
    },
    setSignedLimit(limit) {
      limits.setSigned(limit);
      requests.refresh();
    },
    setPaused(isPaused) {
      demand.isPaused = isPaused;
      requests.refresh();
    },
    originBytes: () => originBytes,
    status: () => (isLimit(limits.current()) ? requests.status() : undefined),
    close() {
      isClosed = true;
      for (const taker of demand.takers) {
        demand.takers.delete(taker);
        taker.resolve(0);
      }
      demand.reads.clear();
      requests.refresh();
    },
  };
}
