import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { CertifiedFacts } from './certificate.ts';

/**
 * Carries messages between the hosts of a cluster, without any knowledge of images. Contract:
 * - Only hosts with a certificate for the cluster can connect, and every `peer` is authenticated.
 * - `call`, `openMessages` and `openBytes` never dial. They reject with SWARM_UNREACHABLE (not connected, connection
 *   lost, or the handler threw), SWARM_REFUSED (no such handler, or the handler refused), or the signal's reason.
 * - `peerConnected` and `peerDisconnected` alternate for each peer, regardless of the number of connections.
 * - A banned peer is disconnected, and is neither dialed nor accepted until it is unbanned.
 * - After `close`, every call rejects with SWARM_CLOSED.
 */
export interface Network {
  readonly peerId: PeerId;
  /**
   * Multiaddrs at which other hosts can reach this one. They may change, and are empty if this host does not listen.
   */
  addresses(): readonly string[];
  /** The currently connected peers. */
  peers(): readonly PeerId[];
  listen(events: PeerEvents): () => void;
  /** The certificate that the peer last presented, or this host's own. Undefined if the peer has never connected. */
  certificateOf(peer: PeerId): CertifiedFacts | undefined;
  /**
   * The IP address or hostname of a connected peer. Undefined if the peer is disconnected or its address is unknown.
   */
  hostOf(peer: PeerId): string | undefined;
  /**
   * Connects to the peer at the given addresses or its bootstrap addresses. Resolves immediately if already connected.
   */
  dial(peer: PeerId, addresses: readonly string[], abortOptions?: AbortOptions): Promise<void>;
  /**
   * Sends a request to the named handler on a peer, which can be this host. In addition to the common errors, rejects
   * with SWARM_TOO_LARGE if the response exceeds `maxBytes`, and with SWARM_STALLED if no data is transferred for ten
   * seconds.
   */
  call(peer: PeerId, name: string, request: Uint8Array, options: CallOptions): Promise<Uint8Array>;
  /**
   * Registers the only handler for a name. Requests larger than `maxRequestBytes` are refused without being read.
   * Returns a function that unregisters the handler.
   */
  handle(name: string, options: { readonly maxRequestBytes: number }, handler: CallHandler): () => void;
  openMessages(peer: PeerId, protocol: string, options: MessageLimits & AbortOptions): Promise<MessageStream>;
  handleMessages(protocol: string, limits: MessageLimits, handler: (peer: PeerId, stream: MessageStream) => void): void;
  /** Opens a byte stream with backpressure. */
  openBytes(peer: PeerId, protocol: string, abortOptions?: AbortOptions): Promise<Duplex>;
  handleBytes(protocol: string, handler: (peer: PeerId, stream: Duplex) => void): void;
  /** Closes the connection to a peer. Either side can reconnect. */
  hangUp(peer: PeerId): void;
  ban(peer: PeerId, reason: string): void;
  unban(peer: PeerId): void;
  close(): Promise<void>;
}

export interface PeerEvents {
  readonly peerConnected?: (peer: PeerId) => void;
  readonly peerDisconnected?: (peer: PeerId) => void;
}

export interface CallOptions extends AbortOptions {
  readonly maxBytes: number;
}

/**
 * Handles a call. The signal is aborted if the caller disconnects or cancels. Throw SWARM_REFUSED to refuse the
 * request.
 */
export type CallHandler = (
  request: { readonly peer: PeerId; readonly bytes: Uint8Array } & Abortable,
) => Promise<Uint8Array>;

export interface MessageLimits {
  /** The stream is closed if the peer sends a larger message. */
  readonly maxMessageBytes: number;
  /** The stream is closed if more than this many bytes are queued for a peer that is not reading. */
  readonly maxQueuedBytes: number;
}

/** An ordered, bidirectional stream of messages. */
export interface MessageStream {
  /** Never throws. Does nothing after the stream has closed. */
  send(message: Uint8Array): void;
  /**
   * Call this once. Incoming messages are buffered until then. `onClose` is called exactly once, even after a local
   * `close`. The callbacks must not throw.
   */
  listen(events: { readonly onMessage: (message: Uint8Array) => void; readonly onClose: () => void }): void;
  close(): void;
}
