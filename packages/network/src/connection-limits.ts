import type { ConnectionGater, MultiaddrConnection, PeerId as Libp2pPeerId } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { hostOfAddress, peerIdOf } from './addresses.ts';

/** Checks each connection at every stage. libp2p verifies the peer id before it calls `…EncryptedConnection`. */
export function createConnectionGater(rules: {
  readonly isBanned: (peer: PeerId) => boolean;
  /** Maximum number of incoming connections whose handshake has not finished. */
  readonly maxPending: number;
  /** Maximum number of other incoming connections. */
  readonly maxConnections: number;
}): ConnectionGater {
  const pending = createLimitedConnections<MultiaddrConnection>({ max: rules.maxPending, drops: 'oldest' });
  const open = createLimitedConnections<MultiaddrConnection>({ max: rules.maxConnections, drops: 'newest' });
  const addressOf = ({ remoteAddr }: MultiaddrConnection): string => hostOfAddress(remoteAddr) ?? '';
  // Members have Ed25519 keys. Their peer ids contain the whole key, and all signatures here are of that kind.
  const isRefused = (peer: Libp2pPeerId): boolean => peer.type !== 'Ed25519' || rules.isBanned(peerIdOf(peer));
  return {
    denyDialPeer: isRefused,
    denyInboundConnection(connection) {
      connection.addEventListener('close', () => pending.remove(connection) || open.remove(connection), { once: true });
      const dropped = pending.add(connection, addressOf(connection));
      dropped?.abort(new Error('too many connections whose handshake has not finished'));
      return false;
    },
    denyInboundEncryptedConnection(peer, connection) {
      pending.remove(connection);
      return isRefused(peer);
    },
    denyOutboundEncryptedConnection: isRefused,
    // Checked again, because the peer may have been banned since.
    denyInboundUpgradedConnection(peer, connection) {
      if (isRefused(peer)) return true;
      const dropped = open.add(connection, peerIdOf(peer));
      if (dropped !== connection) dropped?.abort(new Error('too many connections'));
      return dropped === connection;
    },
    denyOutboundUpgradedConnection: isRefused,
  };
}

/**
 * A limited number of connections. If there are too many, the owner with the most loses one, so a host that opens
 * many connections only loses its own. The owner is a peer id, or an address until the peer has shown its certificate.
 */
export interface LimitedConnections<T> {
  /** Returns the connection to drop, if there are too many: perhaps the new one. It does not count any more. */
  add(connection: T, owner: string): T | undefined;
  /** Returns whether the connection counted. */
  remove(connection: T): boolean;
}

export function createLimitedConnections<T>(options: {
  readonly max: number;
  /** Which connection of the owner to drop. */
  readonly drops: 'oldest' | 'newest';
}): LimitedConnections<T> {
  const owners = new Map<T, string>();
  const byOwner = new Map<string, Set<T>>();

  const remove = (connection: T): boolean => {
    const owner = owners.get(connection);
    if (owner === undefined) return false;
    owners.delete(connection);
    const connections = byOwner.get(owner);
    if (connections?.delete(connection) && connections.size === 0) byOwner.delete(owner);
    return true;
  };
  return {
    add(connection, owner) {
      const own = (byOwner.get(owner) ?? new Set<T>()).add(connection);
      owners.set(connection, owner);
      byOwner.set(owner, own);
      if (owners.size <= options.max) return undefined;
      let most = own;
      for (const connections of byOwner.values()) if (connections.size > most.size) most = connections;
      const dropped = options.drops === 'oldest' ? [...most][0] : [...most].at(-1);
      if (dropped !== undefined) remove(dropped);
      return dropped;
    },
    remove,
  };
}
