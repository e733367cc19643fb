/** Requests byte quota and read slots from the tracker, and distributes them to waiting callers. */
import { createAlarm } from '@quarry/runtime';
import type { Clock, Logger, TurnOptions, TurnQueue } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';
import { createByteCredit } from './byte-credit.ts';
import type { LimitChoice } from './limit-choice.ts';
import type { QuotaStatus } from './quota-state.ts';
import { isLimit, MAX_READS, quotaChannel } from './quota-messages.ts';

export interface Read {
  readonly id: number;
  hasSlot: boolean;
}

/** The outstanding requests of this host's callers. Call `refresh` after every change. */
export interface Demand {
  isPaused: boolean;
  readonly reads: Set<Read>;
  readonly takers: TurnQueue<Taker>;
}

interface Taker extends TurnOptions {
  /** Undefined for a sender. A sender accepts whatever quota is available instead of waiting for the full amount. */
  readonly read: Read | undefined;
  readonly isUrgent: boolean;
  bytes: number;
  readonly resolve: (bytes: number) => void;
}

const POLL_MS = 50;
/** A seeder that has not sent anything for this long stops requesting quota in advance. */
const SENDING_MS = 250;
/**
 * Pacing stops one peer from increasing its share by opening more connections. With more waiting callers than this, one
 * peer has less than a quarter of them anyway, so pacing would only waste CPU time.
 */
const MAX_EVEN_TAKERS = 48;
/**
 * If an untrusted tracker withholds the host's share for this long, the host grants itself an equal share for
 * `FALLBACK_MS`.
 */
const STARVED_MS = 10_000;
const FALLBACK_MS = 300_000;
/** A tracker that grants at least this fraction of a fair share is not considered to be withholding it. */
const MIN_FRACTION = 0.25;

export function createQuotaRequests(
  client: TrackerClient,
  deps: { readonly clock: Clock; readonly logger: Logger; readonly onRefresh: () => void },
  limits: LimitChoice,
  demand: Demand,
): { refresh(): void; status(): QuotaStatus } {
  const { clock } = deps;
  const credit = createByteCredit();
  const alarm = createAlarm(clock, () => refresh());
  /** The reads that have ever held a slot, and are therefore open at the origin. */
  const started = new WeakSet<Read>();
  let atMs = clock.now();
  let sentAtMs = -Infinity;
  let fallbackUntilMs = -Infinity;
  let takenBytes = 0;
  let totalBytes = 0;
  let reported = '';
  /**
   * How long the tracker has withheld this host's share. Changes by `starving` every millisecond, and decreases with
   * each grant.
   */
  let starvedMs = 0;
  let starving = 0;
  let lacksSlot = false;
  const isFallback = (): boolean => atMs < fallbackUntilMs;
  const isSending = (): boolean => atMs - sentAtMs < SENDING_MS;
  const hostCount = (): number => 1 + client.roster().size;
  const ownSlots = (): number => Math.floor(limits.current().reads / hostCount());

  const advance = (): void => {
    starvedMs = client.current()?.isTrusted ? 0 : Math.max(0, starvedMs + starving * (clock.now() - atMs));
    atMs = clock.now();
    if (starvedMs >= STARVED_MS) {
      starvedMs = 0;
      fallbackUntilMs = atMs + FALLBACK_MS;
      deps.logger.warn("no tracker is granting Glance reads; using this host's own share of the limit for 5 minutes");
    }
    const { bytesPerSecond } = limits.current();
    if (bytesPerSecond < Infinity) credit.advance(atMs, bytesPerSecond / (isFallback() ? hostCount() : 1));
  };
  const takeCredit = (taker: Taker): number => {
    if (!taker.read) sentAtMs = atMs;
    // While this host is sending, pace its origin reads too. Otherwise the reads would consume each grant before the
    // senders could use it.
    const isEven = isSending() && demand.takers.size <= MAX_EVEN_TAKERS;
    return isEven ? credit.takeEvenly(taker.bytes) : credit.take(taker.bytes);
  };
  /** Distributes the available quota and returns the number of bytes that callers are still waiting for. */
  const serveTakers = (isPaced: boolean): number => {
    let waitingBytes = 0;
    for (const taker of demand.takers) {
      if (taker.read && demand.isPaused) continue;
      if (taker.read?.hasSlot === false && demand.reads.has(taker.read)) continue;
      const bytes = isPaced ? takeCredit(taker) : taker.bytes;
      if (isPaced) takenBytes += bytes;
      if (bytes > 0) demand.takers.noteTurn(taker, bytes);
      taker.bytes -= bytes;
      if (taker.bytes > 0 && (taker.read || bytes === 0)) waitingBytes += taker.bytes;
      else if (demand.takers.delete(taker)) taker.resolve(bytes);
    }
    return waitingBytes;
  };
  const refresh = (): void => {
    advance();
    const limit = limits.current();
    const isPaced = limit.bytesPerSecond < Infinity;
    const all = [...demand.reads];
    // With fewer slots than members, no slot is this host's own. If every host in a long queue took one, the limit would
    // be void.
    const needsSlots = limit.reads < Infinity && !(isFallback() && ownSlots() > 0);
    if (!needsSlots) for (const [at, read] of all.entries()) read.hasSlot = at < ownSlots();
    for (const read of all) if (read.hasSlot) started.add(read);
    if (isPaced && isFallback()) credit.add(Infinity, false);
    const waitingBytes = serveTakers(isPaced);
    const slots = all.filter((read) => read.hasSlot).length;
    const isStopped = demand.isPaused && waitingBytes === 0 && !isSending();
    const isActive = isPaced && !isFallback() && !isStopped && (slots > 0 || isSending() || waitingBytes > 0);
    // Reads on this host's own share are reported too, so that a tracker that does work counts them.
    const isReported = (read: Read): boolean => read.hasSlot || (needsSlots && !demand.isPaused);
    const reads = limit.reads < Infinity ? all.filter(isReported).slice(0, MAX_READS) : [];
    totalBytes = credit.request(waitingBytes, isActive) ?? totalBytes;
    const state = `${totalBytes} ${reads.map((read) => read.id).join()}`;
    if (state !== reported && (isLimit(limit) || reported !== '')) {
      reported = state;
      send({ totalBytes, reads: reads.map((read) => ({ id: read.id, hasSlot: started.has(read) })) });
    }
    lacksSlot = slots < Math.min(reads.length, ownSlots());
    starving = lacksSlot || (isActive && waitingBytes > 0) ? 1 : -1;
    const isBusy = isLimit(limit) && !isStopped && (demand.takers.size > 0 || isSending());
    const pollAtMs = (Math.floor(atMs / POLL_MS) + 1) * POLL_MS;
    alarm.set(isBusy ? Math.min(pollAtMs, isPaced ? credit.evenAtMs() : Infinity) : undefined);
    deps.onRefresh();
  };
  const send = client.open(quotaChannel, {
    onConnect(tracker) {
      if (tracker.isTrusted) fallbackUntilMs = -Infinity;
      credit.restart();
      totalBytes = 0;
      reported = '';
      refresh();
    },
    onDisconnect() {
      // Other trackers can now reassign this host's slots, so its reads wait until the next tracker confirms them.
      for (const read of demand.reads) read.hasSlot = false;
      refresh();
    },
    onNotice({ bytes, slots }) {
      advance();
      const grantedMs = (1000 * credit.add(bytes, true) * hostCount()) / limits.current().bytesPerSecond;
      if (!lacksSlot) starvedMs -= grantedMs / MIN_FRACTION;
      const ids = new Set(slots.slice(0, limits.current().reads).map(({ id }) => id));
      for (const read of demand.reads) read.hasSlot = ids.has(read.id);
      refresh();
    },
  });
  return {
    refresh,
    status() {
      advance();
      const reads = [...demand.reads].filter((read) => read.hasSlot).length;
      const grantor = isFallback() ? undefined : client.current()?.peer;
      const current = { bytesPerSecond: credit.recentBytesPerSecond(), reads };
      return { limit: limits.current(), grantor, current, takenBytes };
    },
  };
}
