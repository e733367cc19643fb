import type { Duplex } from 'node:stream';
import type { PeerId } from '@quarry/content';
import type { Abortable, AbortOptions } from '@quarry/runtime';
import type { CertifiedFacts } from './certificate.ts';

/**
 * Carries messages between the hosts of a cluster. It knows nothing about images. Laws:
 * - Only hosts with a certificate of the cluster can connect, and each `peer` is verified.
 * - `call`, `openMessages` and `openBytes` do not dial. They reject with SWARM_UNREACHABLE (not connected, connection
 *   broken, or the handler threw), SWARM_REFUSED (no such handler, or it refused), or the signal's reason.
 * - `peerConnected` and `peerDisconnected` alternate for each peer, however many connections there are.
 * - A banned peer is disconnected, and neither dialled nor accepted until it is unbanned.
 * - After `close` every call rejects with SWARM_CLOSED.
 */
export interface Network {
  readonly peerId: PeerId;
  /** Multiaddrs at which other hosts can dial this one. Empty if it only dials. They may change. */
  addresses(): readonly string[];
  /** Connected peers. */
  peers(): readonly PeerId[];
  listen(events: PeerEvents): () => void;
  /** The certificate that a peer has shown last, or that of this host. Undefined: the peer has never connected. */
  certificateOf(peer: PeerId): CertifiedFacts | undefined;
  /** The address or name of the host of a connected peer. Undefined: not connected, or unknown. */
  hostOf(peer: PeerId): string | undefined;
  /** Resolves when the peer is connected, at once if it is. Tries the given addresses and its bootstrap ones. */
  dial(peer: PeerId, addresses: readonly string[], abortOptions?: AbortOptions): Promise<void>;
  /**
   * Sends a request to the handler with this name, which may be on this host. Also rejects with SWARM_TOO_LARGE for an
   * answer of more than `maxBytes`, and with SWARM_STALLED if no data moves for ten seconds.
   */
  call(peer: PeerId, name: string, request: Uint8Array, options: CallOptions): Promise<Uint8Array>;
  /** One handler for each name. Longer requests are refused unread. Returns a function that removes the handler. */
  handle(name: string, options: { readonly maxRequestBytes: number }, handler: CallHandler): () => void;
  openMessages(peer: PeerId, protocol: string, options: MessageLimits & AbortOptions): Promise<MessageStream>;
  handleMessages(protocol: string, limits: MessageLimits, handler: (peer: PeerId, stream: MessageStream) => void): void;
  /** A stream of bytes with back pressure. */
  openBytes(peer: PeerId, protocol: string, abortOptions?: AbortOptions): Promise<Duplex>;
  handleBytes(protocol: string, handler: (peer: PeerId, stream: Duplex) => void): void;
  /** Closes the connection to a peer. Both sides may connect again. */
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

/** The signal aborts when the caller disconnects or cancels. To refuse a request, throw SWARM_REFUSED. */
export type CallHandler = (
  request: { readonly peer: PeerId; readonly bytes: Uint8Array } & Abortable,
) => Promise<Uint8Array>;

export interface MessageLimits {
  /** A longer message from the peer closes the stream. */
  readonly maxMessageBytes: number;
  /** The stream is closed if more than this waits for a peer that does not read. */
  readonly maxQueuedBytes: number;
}

/** Messages in both directions, in order. */
export interface MessageStream {
  /** Never throws. Does nothing after the stream has closed. */
  send(message: Uint8Array): void;
  /** Call it once. Messages wait until then. `onClose` is called once, also after `close`. Neither may throw. */
  listen(events: { readonly onMessage: (message: Uint8Array) => void; readonly onClose: () => void }): void;
  close(): void;
}
