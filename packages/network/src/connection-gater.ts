import type { ConnectionGater, MultiaddrConnection, PeerId as Libp2pPeerId } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { peerIdOf } from './addresses.ts';
import { remoteHost } from './cluster-noise.ts';
import type { HandshakeQueue } from './handshake-queue.ts';
import { limitHandshake } from './input-limits.ts';
import type { InputLimits } from './input-limits.ts';
import { createLimitedConnections } from './limited-connections.ts';

interface GaterDeps {
  readonly isBanned: (peer: PeerId) => boolean;
  readonly handshakes: HandshakeQueue;
  readonly input: InputLimits;
  /** Maximum number of inbound connections that have completed their handshake. */
  readonly maxConnections: number;
}

/**
 * Applies bans and limits at each stage of connection setup. libp2p verifies the peer's certificate before it calls the
 * `…EncryptedConnection` hooks.
 */
export function createConnectionGater({ isBanned, handshakes, input, maxConnections }: GaterDeps): ConnectionGater {
  const open = createLimitedConnections<MultiaddrConnection>({ max: maxConnections, drops: 'newest' });
  // Cluster members must use Ed25519: its peer IDs embed the full public key, and all signatures use it.
  const isRefused = (peer: Libp2pPeerId): boolean => peer.type !== 'Ed25519' || isBanned(peerIdOf(peer));
  return {
    denyDialPeer: isRefused,
    denyInboundConnection(connection) {
      limitHandshake(connection);
      return new Promise((resolve) =>
        handshakes.add(remoteHost(connection), {
          isOpen: () => connection.status === 'open',
          begin: () => resolve(false),
          drop: () => resolve(true),
        }),
      );
    },
    denyOutboundConnection: isRefused,
    denyInboundEncryptedConnection(peer, connection) {
      if (isRefused(peer)) return true;
      handshakes.noteCertified(remoteHost(connection), peerIdOf(peer));
      input.chargeTo(peerIdOf(peer), connection);
      return false;
    },
    denyOutboundEncryptedConnection(peer, connection) {
      if (isRefused(peer)) return true;
      input.chargeTo(peerIdOf(peer), connection);
      return false;
    },
    // Check again, because the peer may have been banned since the previous stage.
    denyInboundUpgradedConnection(peer, connection) {
      if (isRefused(peer) || connection.status !== 'open') return true;
      connection.addEventListener('close', () => open.remove(connection), { once: true });
      const dropped = open.add(connection, peerIdOf(peer));
      if (dropped !== connection) dropped?.abort(new Error('too many connections'));
      return dropped === connection;
    },
    denyOutboundUpgradedConnection: isRefused,
  };
}
