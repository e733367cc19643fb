import type { PeerId } from '@quarry/content';
import { abortable } from '@quarry/runtime';
import type { PeerEvents } from './network.ts';

/**
 * Tracks connected peers, and guarantees that `peerConnected` and `peerDisconnected` alternate for each peer. libp2p
 * does not: it reports only a disconnect for a connection that fails while opening.
 */
export interface ConnectedPeers {
  readonly all: ReadonlySet<PeerId>;
  add(peer: PeerId): void;
  remove(peer: PeerId): void;
  readonly listen: (events: PeerEvents) => () => void;
  /** Resolves once the peer is disconnected. Rejects with the signal's reason if it is aborted. */
  readonly disconnected: (peer: PeerId, signal: AbortSignal) => Promise<void>;
}

export function createConnectedPeers(): ConnectedPeers {
  const all = new Set<PeerId>();
  const listeners = new Set<PeerEvents>();
  const listen = (events: PeerEvents): (() => void) => {
    const listener = { ...events }; // The same object may be registered twice.
    listeners.add(listener);
    return () => void listeners.delete(listener);
  };
  return {
    all,
    add(peer) {
      if (all.has(peer)) return;
      all.add(peer);
      for (const listener of listeners) listener.peerConnected?.(peer);
    },
    remove(peer) {
      if (!all.delete(peer)) return;
      for (const listener of listeners) listener.peerDisconnected?.(peer);
    },
    listen,
    disconnected: (peer, signal) =>
      abortable(signal, (resolve) => {
        const check = (): void => {
          if (all.has(peer)) return;
          forget();
          resolve();
        };
        const forget = listen({ peerDisconnected: check });
        check();
        return forget;
      }),
  };
}
