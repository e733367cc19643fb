import type { OriginReadLimiter, SendQuota } from '@quarry/content';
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

/** This host's share of the cluster-wide limit on the Glance store's link. */
export interface QuotaClient extends Pick<OriginReadLimiter, 'openOriginRead'> {
  /** The send quota to pass to `createTransfer`. It only limits seeders, never nodes. */
  readonly sendQuota: SendQuota;
  /** The limit currently in effect. If this host is the tracker, it issues grants from this limit. */
  readonly limit: () => OriginLimit;
  /** Replaces the configured limit. */
  setLimit(limit: OriginLimit): void;
  /** Applies the limit signed by the seeder that is acting as the tracker. */
  setSignedLimit(limit: OriginLimit): void;
  /** While the host is paused, its origin reads wait. A seeder keeps sending, or hosts would read the origin instead. */
  setPaused(isPaused: boolean): void;
  /** Bytes read from the origin since startup, whether or not a limit applied. */
  originBytes(): number;
  /** Total time since startup during which at least one origin read was blocked by the limit or by a pause. */
  originWaitMs(): number;
  /** Returns undefined if there is no limit. */
  status(): QuotaStatus | undefined;
  /** Makes pending and future calls reject with SWARM_CLOSED. */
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
  const limitsSending = (): boolean => options.role === 'seeder' && limits.current().bytesPerSecond < Infinity;
  const onRefresh = (): void => {
    if (isSendLimited === limitsSending()) return;
    isSendLimited = !isSendLimited;
    for (const listener of listeners) listener();
  };
  const requests = createQuotaRequests(client, { ...deps, onRefresh }, limits, demand);
  isSendLimited = limitsSending();

  /**
   * Waits for quota. If `read` is undefined, the quota is for sending to a peer, and the call resolves with the first
   * grant even if that is less than `bytes`.
   */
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
        // Without a limit or a pause, any delay comes from a busy thread and does not count as waiting.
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
