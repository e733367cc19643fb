import type {
  FetchReport,
  PackDescriptor,
  PackId,
  PackStore,
  PackWant,
  PeerId,
  PieceSource,
  Swarm,
} from '@quarry/content';
import { counted, createAlarm } from '@quarry/runtime';
import type { Clock, Logger, Random } from '@quarry/runtime';
import type { Network } from '../ports/network.ts';
import type { FetchAction, FetchEvent, FetchWant, KnownOfPack } from '../scheduler/fetch-events.ts';
import { createFetchScheduler } from '../scheduler/fetch-scheduler.ts';
import type { FetchScheduler, SchedulerLoad } from '../scheduler/fetch-scheduler.ts';
import type { LinkPace } from '../scheduler/link-pace.ts';
import { emptyMasks, masksOf } from '../scheduler/piece-masks.ts';
import type { PieceMasks } from '../scheduler/piece-masks.ts';
import type { SchedulerOptions } from '../scheduler/scheduler-options.ts';
import { SwarmError } from '../swarm-error.ts';
import { createFetchAccount } from './accounts.ts';
import type { ArrivedFrom, TrafficCounts } from './accounts.ts';
import type { Receiving } from './pacing.ts';
import { coverOf } from './read-origin.ts';
import { RequestRunner } from './run-requests.ts';
import type { RequestNews, RequestRunnerDeps } from './run-requests.ts';
import { RunningFetches } from './running-fetches.ts';
import type { FetcherNeed, FetchView, RunningFetch } from './running-fetches.ts';
import type { TransferObserver } from './transfer-events.ts';

export interface FetcherDeps {
  readonly network: Network;
  readonly store: PackStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly traffic: TrafficCounts;
  readonly receiving: Receiving;
  readonly linkPace: LinkPace;
  /** Gets a descriptor from the store, or from peers and stores it. */
  readonly getDescriptor: (pack: PackId, signal: AbortSignal | undefined) => Promise<PackDescriptor>;
  /** Other packs are wanted now. Resolves when peers have had time to report what they have of them. */
  readonly wantsChanged: (added: readonly PackId[], signal: AbortSignal | undefined) => Promise<void>;
  readonly knownOf: (descriptor: PackDescriptor) => KnownOfPack;
  /** Number of reads from the origin that this node wants and holds. */
  readonly originDemand: (wantsReads: number, heldReads: number) => void;
  readonly pace: RequestRunnerDeps['pace'];
  readonly ban: (peer: PeerId, reason: string) => void;
  readonly distrusted: () => readonly PeerId[];
  readonly seek: (pack: PackId, piece: number) => void;
  readonly observe?: TransferObserver | undefined;
}

/** Runs all fetches of this node through one scheduler. */
export interface Fetcher {
  fetch: Swarm['fetch'];
  /** Passes news to the scheduler: peers, what they have, members, rates. */
  dispatch(event: FetchEvent): void;
  /** A member has more of the pack than before. */
  spreads(pack: PackId): void;
  /** See FetchScheduler. */
  holders(pack: PackId, piece: number): number;
  wants(pack: PackId): PackDescriptor | undefined;
  wanted(): Iterable<PackId>;
  /** The missing pieces of all fetches, from their beginning. Complete packs are left out. */
  needs(): readonly FetcherNeed[];
  load(): SchedulerLoad;
  fetches(): readonly FetchView[];
  close(): void;
}

/** If a timer fires this late, the process was blocked, and everything that arrived meanwhile is late, too. */
const HELD_UP_MS = 200;
/** Minimum time between two reports of the scheduler's load to the observer. */
const SAMPLE_EVERY_MS = 100;

export function createFetcher(
  deps: FetcherDeps,
  options: { readonly giveUpMs: number; readonly scheduler: Partial<SchedulerOptions> },
): Fetcher {
  const { network, store, clock } = deps;
  const fetches = new RunningFetches(store);
  let closed: SwarmError | undefined;

  const end = (id: number, settle: (fetch: RunningFetch) => void): void => {
    const fetch = fetches.end(id);
    if (!fetch) return;
    settle(fetch);
    deps.wantsChanged([], undefined).catch(() => {});
  };
  const perform = (action: FetchAction): void => {
    switch (action.kind) {
      case 'request':
      case 'ask':
      case 'readLastResort':
        return requests.run(action);
      case 'cancel':
        return requests.cancel(action.request);
      case 'originDemand':
        return deps.originDemand(action.wantsReads, action.heldReads);
      case 'seek':
        return deps.seek(action.pack, action.piece);
      case 'ban':
        return deps.ban(action.peer, action.reason);
      case 'done':
        return end(action.fetch, ({ resolve, account }) => resolve(account.report()));
      case 'noSource':
        return end(action.fetch, (fetch) => fetch.reject(noSource(action, options.giveUpMs, fetch.lastResortError)));
    }
  };
  const scheduler = createFetchScheduler(
    { self: network.peerId, random: deps.random, pace: deps.linkPace },
    options.scheduler,
  );
  const ticker = createTicker(deps, scheduler, perform);
  const { dispatch } = ticker;
  const cancelFetch = (id: number, reason: unknown): void => {
    end(id, ({ reject }) => reject(reason));
    dispatch({ kind: 'fetchEnded', fetch: id });
  };
  const onNews = (news: RequestNews): void => {
    // The swarm cannot free a full disk, so the callers must know now.
    if (news.kind === 'writeFailed')
      for (const { id, packs } of fetches.all()) if (packs.has(news.pack)) cancelFetch(id, news.error);
    count(deps, fetches, news);
  };
  const requests = new RequestRunner({ ...deps, fetches, dispatch, onNews });
  const stopListening = store.onPresent((pack, piece, mask) => {
    const isWanted = fetches.descriptorOf(pack) !== undefined;
    if (!deps.observe && !isWanted) return;
    const from = requests.arrivedFrom(pack, piece, mask);
    if (!from) deps.observe?.({ kind: 'written' });
    if (!isWanted) return;
    for (const { account } of fetches.all()) account.arrived(pack, piece, mask, from ?? HERE);
    dispatch({ kind: 'present', pack, piece, mask });
  });

  const fetch: Swarm['fetch'] = async (wants, { signal, lastResort, onProgress, ...rest } = {}) => {
    if (closed) throw closed;
    signal?.throwIfAborted();
    const lease = store.lease(wants.map(({ pack }) => pack));
    const id = fetches.begin(wants);
    let onAbort = (): void => {};
    /** Packs that are not released with the fetch, because it has not started. */
    let used: readonly PackId[] = [];
    try {
      const prepared = await prepare(wants, (pack) => deps.getDescriptor(pack, signal));
      const packs = new Map(prepared.map(({ descriptor }) => [descriptor.id, descriptor]));
      fetches.use(packs.values());
      used = [...packs.keys()];
      await deps.wantsChanged(used, signal);
      if (closed) throw closed;
      // There is no `await` until the scheduler has the fetch. So each new chunk is seen either here or by the listener
      // of the store.
      const parts = prepared.map((one) => ({ ...one, present: presentMasks(store, one.descriptor) }));
      const events = parts.map((part) => wantOf(part, lastResort, deps.knownOf(part.descriptor)));
      const account = createFetchAccount(parts, { now: () => clock.now(), onProgress });
      return await new Promise<FetchReport>((resolve, reject) => {
        fetches.start({ id, beganAtMs: clock.now(), packs, account, lastResort, resolve, reject, ...rest });
        used = [];
        onAbort = () => cancelFetch(id, signal?.reason);
        signal?.addEventListener('abort', onAbort, { once: true });
        if (signal?.aborted) return onAbort();
        dispatch({ kind: 'fetch', fetch: id, wants: events, giveUpMs: options.giveUpMs });
      });
    } finally {
      signal?.removeEventListener('abort', onAbort);
      fetches.end(id);
      fetches.release(used);
      lease.release();
    }
  };

  return {
    fetch,
    dispatch,
    spreads(pack) {
      for (const { onSpread, packs } of fetches.all()) if (packs.has(pack)) onSpread?.();
    },
    needs: () => fetches.needs(),
    holders: (pack, piece) => scheduler.holders(pack, piece),
    wants: (pack) => fetches.descriptorOf(pack),
    wanted: () => fetches.packs(),
    load: () => scheduler.load(),
    fetches: () => fetches.views(),
    close() {
      if (closed) return;
      closed = new SwarmError('SWARM_CLOSED', 'the swarm is closed');
      ticker.stop();
      stopListening();
      requests.close();
      for (const { id } of fetches.all()) end(id, ({ reject }) => reject(closed));
    },
  };
}

const HERE: ArrivedFrom = { source: 'local', wireRatio: 0 };

/** Passes events to the scheduler, performs its actions, and wakes it when it needs that. */
function createTicker(
  deps: Pick<FetcherDeps, 'clock' | 'observe'>,
  scheduler: FetchScheduler,
  perform: (action: FetchAction) => void,
): { readonly dispatch: (event: FetchEvent) => void; readonly stop: () => void } {
  const { clock, observe } = deps;
  const alarm = createAlarm(clock, (ms) => dispatch(ms > HELD_UP_MS ? { kind: 'heldUp', ms } : { kind: 'tick' }));
  let sampledAtMs = -Infinity;
  let isStopped = false;
  const dispatch = (event: FetchEvent): void => {
    if (isStopped) return;
    const atMs = clock.now();
    for (const action of scheduler.handle(event, atMs)) perform(action);
    if (observe && atMs - sampledAtMs >= SAMPLE_EVERY_MS) {
      sampledAtMs = atMs;
      const { fetches, unmetPieces } = scheduler.load();
      if (fetches > 0) observe({ kind: 'load', atMs, unmetPieces });
    }
    alarm.set(scheduler.wakeAtMs());
  };
  return {
    dispatch,
    stop() {
      isStopped = true;
      alarm.set(undefined);
    },
  };
}

/** Adds an event to the statistics of the node and of the fetches that it concerns. */
function count(deps: FetcherDeps, fetches: RunningFetches, news: RequestNews): void {
  const { traffic, logger } = deps;
  switch (news.kind) {
    case 'bytes':
      for (const { onBytes, packs } of fetches.all())
        if (onBytes && news.packs.some((pack) => packs.has(pack))) onBytes(news.bytes);
      return;
    case 'piece':
      return traffic.received(news.peer, news.source, news.counted);
    case 'damaged':
      logger.debug('a peer sent wrong data. It is asked to check its disk', { pack: news.pack, peer: news.peer });
      return count(deps, fetches, { kind: 'duplicate', pack: news.pack, bytes: news.bytes });
    case 'duplicate':
      traffic.wasted(news.bytes);
      for (const { account, packs } of fetches.all()) if (packs.has(news.pack)) account.duplicate(news.bytes);
      return;
    case 'bad':
      if (news.action.kind === 'request') traffic.bad();
      for (const { account, packs } of fetches.all()) if (packs.has(news.pack)) account.bad();
      return;
    case 'lastResortFailed':
      logger.debug('a read from the origin failed', { pack: news.pack, error: String(news.error) });
      for (const fetch of fetches.all()) if (fetch.packs.has(news.pack)) fetch.lastResortError = news.error;
      return;
    case 'writeFailed':
  }
}

interface PreparedPack {
  readonly descriptor: PackDescriptor;
  readonly wanted: PieceMasks;
}

function wantOf(
  { descriptor, wanted, present: have }: PreparedPack & { readonly present: PieceMasks },
  lastResort: PieceSource | undefined,
  known: KnownOfPack,
): FetchWant {
  const need = wanted.map((mask, piece) => mask & ~(have[piece] ?? 0));
  return { descriptor, need, have, cover: lastResort && coverOf(lastResort, descriptor, need), known };
}

/** Joins the wants for the same pack, and finds the descriptors. */
async function prepare(
  wants: readonly PackWant[],
  getDescriptor: (pack: PackId) => Promise<PackDescriptor>,
): Promise<readonly PreparedPack[]> {
  const merged = new Map<PackId, PieceMasks>();
  for (const { pack, chunks } of wants) {
    const masks = masksOf(chunks);
    const known = merged.get(pack);
    merged.set(pack, known ? masks.map((mask, piece) => mask | (known[piece] ?? 0)) : masks);
  }
  const prepared: PreparedPack[] = [];
  for (const [pack, wanted] of merged) {
    const descriptor = await getDescriptor(pack);
    if (descriptor.pieceCount !== wanted.length)
      throw new TypeError(`pack ${pack} has ${descriptor.chunkCount} chunks, the want is for another number`);
    prepared.push({ descriptor, wanted });
  }
  return prepared;
}

function presentMasks(store: PackStore, { id, pieceCount }: PackDescriptor): PieceMasks {
  const present = store.present(id);
  return present ? masksOf(present) : emptyMasks(pieceCount);
}

function noSource(action: FetchAction & { readonly kind: 'noSource' }, giveUpMs: number, cause: unknown): SwarmError {
  const { missing, missingChunks } = action;
  const packs = new Set(missing.map(({ pack }) => pack));
  return new SwarmError(
    'SWARM_NO_SOURCE',
    `no peer or origin has ${counted(missingChunks, 'chunk')} of ${[...packs].join(', ')}. Gave up after ${giveUpMs / 1000} s without progress`,
    { details: { missingChunks, missing, giveUpMs }, cause, canRetry: true },
  );
}
