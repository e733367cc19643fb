import type { PeerId } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';

/**
 * How long a peer must keep rejecting a protocol to count as incompatible. A host also rejects protocols briefly while
 * it starts up.
 */
const STARTING_MS = 10_000;
/** A rejection is forgotten after this long. Must exceed the maximum delay between attempts to reach a tracker. */
const FORGET_MS = 60_000;

/** Detects connected peers that persistently reject a protocol. Tracks one protocol per peer. */
export interface IncompatiblePeers {
  rejected(peer: PeerId, protocol: string): void;
  accepted(peer: PeerId, protocol: string): void;
  readonly forget: (peer: PeerId) => void;
  readonly list: () => readonly { readonly peer: PeerId; readonly protocol: string }[];
}

export function createIncompatiblePeers({ clock, logger }: { clock: Clock; logger: Logger }): IncompatiblePeers {
  const peers = new Map<PeerId, { protocol: string; firstMs: number; lastMs: number; isPersistent: boolean }>();
  const recent = (peer: PeerId) => {
    const entry = peers.get(peer);
    return entry && clock.now() - entry.lastMs < FORGET_MS ? entry : undefined;
  };
  return {
    rejected(peer, protocol) {
      const lastMs = clock.now();
      const before = recent(peer) ?? { protocol, firstMs: lastMs, isPersistent: false };
      const isPersistent = lastMs - before.firstMs >= STARTING_MS;
      if (isPersistent && !before.isPersistent)
        logger.warn('peer does not support a protocol required by this version of Quarry', { peer, protocol });
      peers.set(peer, { ...before, lastMs, isPersistent });
    },
    accepted: (peer, protocol) => {
      if (peers.get(peer)?.protocol === protocol) peers.delete(peer);
    },
    forget: (peer) => void peers.delete(peer),
    list: () => [...peers].flatMap(([peer, { protocol }]) => (recent(peer)?.isPersistent ? [{ peer, protocol }] : [])),
  };
}
