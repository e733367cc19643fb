import type { PackId, PeerId } from '@quarry/content';
import { isFirstOf } from '../membership/neighbours.ts';
import { encodeHavesMessage } from '../protocol/haves-message.ts';
import type { PackHave } from '../protocol/haves-message.ts';
import { decodeHavesExchange } from '../protocol/get-haves.ts';
import type { HavesAnswer } from '../protocol/get-haves.ts';
import type { PieceSet } from '../protocol/piece-set.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { createReportTimes } from '../scheduler/link-pace.ts';
import type { NewsDelay } from '../scheduler/link-pace.ts';
import type { Scope } from '../scope.ts';

/**
 * Reports changes of packs directly to the peers that asked for them. Gossip would sign, check and forward each change
 * several times, which once took more CPU than the pieces. A peer answers with its own changes, which saves a message.
 * A slow peer gets fewer and larger messages, because the next one waits for the last answer.
 */
export interface DirectReports {
  /** Reports changes of these packs to the peer until it declines them. */
  subscribe(peer: PeerId, packs: Iterable<PackId>): void;
  /** Reports a changed pack, after a delay that allows several changes in one message. */
  changed(pack: PackId, delay: NewsDelay): void;
  /** Returns the changes that the peer has not received yet, and counts them as reported. */
  take(peer: PeerId): HavesAnswer;
  /** The peers that receive changes of a pack, because they are fetching it. */
  listeners(pack: PackId): Iterable<PeerId>;
  drop(peer: PeerId): void;
}

interface Listener {
  readonly packs: Set<PackId>;
  readonly dirty: Set<PackId>;
  isBusy: boolean;
  /** Whether this node reports first. Cached, because it is needed for each piece. */
  readonly reportsFirst: boolean;
}

export interface DirectReportsDeps extends Omit<Scope, 'logger' | 'onClose'> {
  readonly read: (pack: PackId) => PieceSet;
  readonly nextSequence: () => number;
  /** Called when the listeners of a pack change. */
  readonly onListeners: (pack: PackId) => void;
  /** Called with the changes in a peer's answer. */
  readonly onNews: (peer: PeerId, news: HavesAnswer) => void;
}

export function createDirectReports(
  deps: DirectReportsDeps,
  options: { readonly maxPacksPerPeer: number },
): DirectReports {
  const { network, clock } = deps;
  const listeners = new Map<PeerId, Listener>();
  const byPack = new Map<PackId, Set<PeerId>>();
  const times = createReportTimes<PeerId>(deps.random, (peer) => listeners.get(peer)?.reportsFirst === true);
  let cancelFlush: (() => void) | undefined;
  let flushAtMs = 0;

  const unsubscribe = (peer: PeerId, pack: PackId): void => {
    listeners.get(peer)?.packs.delete(pack);
    listeners.get(peer)?.dirty.delete(pack);
    const peers = byPack.get(pack);
    if (!peers?.delete(peer)) return;
    if (peers.size === 0) byPack.delete(pack);
    deps.onListeners(pack);
  };
  const schedule = (): void => {
    const { nextMs } = times;
    if (nextMs === undefined || deps.closing.aborted || (cancelFlush && flushAtMs <= nextMs)) return;
    cancelFlush?.();
    flushAtMs = nextMs;
    cancelFlush = clock.after(Math.max(0, nextMs - clock.now()), flush);
  };
  const flush = (): void => {
    cancelFlush = undefined;
    // Most peers receive the same sets, so each is read once.
    const sets = new Map<PackId, PieceSet>();
    for (const peer of times.due(clock.now())) {
      const listener = listeners.get(peer);
      if (!listener) times.reported(peer);
      else if (!listener.isBusy) void reportAll(peer, listener, sets);
    }
    schedule();
  };
  /** Sends messages as long as changes are due. Changes that occur meanwhile are sent together in the next one. */
  const reportAll = async (peer: PeerId, listener: Listener, sets: Map<PackId, PieceSet>): Promise<void> => {
    listener.isBusy = true;
    try {
      for (let known = sets; times.isDue(peer, clock.now()); known = new Map()) await report(peer, listener, known);
    } catch {
      // The peer is gone. It asks again when it is back.
      listener.dirty.clear();
      times.reported(peer);
    } finally {
      listener.isBusy = false;
    }
  };
  const takeDirty = (peer: PeerId, { dirty }: Listener, sets: Map<PackId, PieceSet>): PackHave[] => {
    const packs: PackHave[] = [];
    for (const pack of dirty) {
      if (packs.length >= protocolLimits.maxHavesPacks) return packs; // The rest is still due.
      dirty.delete(pack);
      const set = sets.get(pack) ?? deps.read(pack);
      sets.set(pack, set);
      packs.push({ pack, set });
    }
    times.reported(peer);
    return packs;
  };
  const report = async (peer: PeerId, listener: Listener, sets: Map<PackId, PieceSet>): Promise<void> => {
    const packs = takeDirty(peer, listener, sets);
    if (packs.length === 0) return;
    const message = encodeHavesMessage({ sequence: deps.nextSequence(), packs, wants: undefined });
    const answer = await network.request(peer, protocols.exchangeHaves, message, {
      signal: deps.closing,
      maxBytes: protocolLimits.maxExchangeBytes,
    });
    const { unwanted, ...news } = decodeHavesExchange(answer);
    for (const pack of unwanted) unsubscribe(peer, pack);
    if (news.packs.length > 0) deps.onNews(peer, news);
  };

  return {
    subscribe(peer, packs) {
      const listener = listeners.get(peer) ?? {
        packs: new Set(),
        dirty: new Set(),
        isBusy: false,
        reportsFirst: isFirstOf(network.peerId, peer),
      };
      listeners.set(peer, listener);
      for (const pack of packs) {
        if (listener.packs.size >= options.maxPacksPerPeer) return;
        if (listener.packs.has(pack)) continue;
        listener.packs.add(pack);
        byPack.set(pack, (byPack.get(pack) ?? new Set()).add(peer));
        deps.onListeners(pack);
      }
    },
    listeners: (pack) => byPack.get(pack) ?? [],
    changed(pack, delay) {
      const peers = byPack.get(pack);
      if (!peers) return;
      for (const peer of peers) listeners.get(peer)?.dirty.add(pack);
      times.changed(peers, clock.now(), delay);
      schedule();
    },
    take(peer) {
      const listener = listeners.get(peer);
      const packs = listener ? takeDirty(peer, listener, new Map()) : [];
      return { sequence: packs.length > 0 ? deps.nextSequence() : 0, packs };
    },
    drop(peer) {
      for (const pack of listeners.get(peer)?.packs ?? []) unsubscribe(peer, pack);
      listeners.delete(peer);
      times.reported(peer);
    },
  };
}
