import type { PackDescriptor, PackId, PeerId } from '@quarry/content';
import type { Waiting } from '@quarry/runtime';

export type { PeerId };

/** A message with its verified author, who need not be the neighbour that passed it on. */
export interface GossipMessage {
  readonly author: PeerId;
  readonly bytes: Uint8Array;
}

/**
 * `accept`: pass the message on. `ignore`: drop it. `reject`: drop it, and penalize the neighbour that passed it on.
 */
export type GossipVerdict = 'accept' | 'ignore' | 'reject';

export interface Request {
  /** The verified identity of the asker. */
  readonly peer: PeerId;
  readonly bytes: Uint8Array;
  /** Aborts when the asker disconnects or cancels, or the network closes. */
  readonly signal: AbortSignal;
}

/** The bytes of an answer. The network neither changes nor keeps them, unless they are lent with `release`. */
export type Answer = Uint8Array | PacedAnswer;

/** An answer of a few bytes of `head` and a long `body`, whose source limits the speed and learns the result. */
export interface PacedAnswer {
  readonly head: Uint8Array;
  readonly body: Uint8Array;
  /**
   * Resolves to the number of bytes of the body that may be sent next, from 1 to `leftBytes`. The network asks as the
   * connection drains. A rejection cancels the answer. Default: no limit.
   */
  readonly pace?: ((leftBytes: number) => number | Promise<number>) | undefined;
  /** Called once: with true when all bytes have left, with false if they never will. */
  readonly onEnd?: ((isWhole: boolean) => void) | undefined;
  /**
   * Called after `onEnd`, if the network knows that the body is free. With this function the source lends all
   * memory of the body: the network may move it to another thread, which empties `body`. It comes back as `returned`.
   */
  readonly release?: ((returned: Uint8Array) => void) | undefined;
}

/**
 * Provides buffers for answers. If `request` resolves, the caller owns the buffer. If it rejects, the buffer was given
 * back. The network may move all memory of a buffer to another thread and back.
 */
export interface AnswerBuffers {
  /** Resolves to a buffer of exactly this size, as soon as there is memory. Rejects with the signal's reason. */
  take(bytes: number, waiting: { readonly signal: AbortSignal }): Promise<Uint8Array>;
  /**
   * A buffer for the expected answer, if there is plenty of memory. It saves another thread from asking for one. The
   * network uses it for an answer that nearly fills it, or for a refusal of a few bytes. Otherwise it calls `give` and
   * `take`.
   */
  readonly takeAhead?: (() => Uint8Array | undefined) | undefined;
  /** Returns a buffer that holds no answer. */
  give(buffer: Uint8Array): void;
  /** The memory of `buffer` is back from another thread. From now on `returned` stands for it. */
  moved(buffer: Uint8Array, returned: Uint8Array): void;
  /**
   * Limits the speed of reading: resolves to the number of bytes that may be read next, from 1 to `leftBytes`. The
   * sender notices when the network stops reading. Default: no limit. Rejects with the signal's reason.
   */
  readonly pace?:
    | ((leftBytes: number, waiting: { readonly signal: AbortSignal }) => number | Promise<number>)
    | undefined;
}

export interface RequestOptions {
  readonly signal?: AbortSignal | undefined;
  /** Longer answers are refused before memory is allocated for them (SWARM_TOO_LARGE). */
  readonly maxBytes: number;
  /**
   * The request is cancelled after this time without progress. Default: the network's own value. For callers that may
   * have a reason to wait longer.
   */
  readonly idleTimeoutMs?: number | undefined;
  /** The buffers for the answer. The network takes one per answer, and waits for it. Default: a new buffer. */
  readonly buffers?: AnswerBuffers | undefined;
  /** Called with the number of bytes received so far. Must not throw. */
  readonly onProgress?: ((receivedBytes: number) => void) | undefined;
  /** For a request for a piece, or an ask. A network with a thread of its own hashes the piece there. */
  readonly pieces?: ExpectedPieces | undefined;
}

export interface ExpectedPieces {
  descriptorOf(pack: PackId): PackDescriptor | undefined;
  /** Called before the request resolves, if the answer has a piece whose chunks all match their digests. */
  onVerified(): void;
}

export interface PeerEvents {
  readonly peerConnected?: (peer: PeerId) => void;
  readonly peerDisconnected?: (peer: PeerId) => void;
}

/**
 * Carries messages between the nodes of a cluster: libp2p, or memory in tests. It knows nothing
 * about packs. Laws:
 * - Only members of the cluster can connect. `author` and `peer` are verified.
 * - `publish` resolves when the message was sent to the neighbours in the topic, even if there are none. Messages may
 *   get lost or change their order. Each subscriber receives a message at most once, and not its own ones. Publishing
 *   needs no subscription.
 * - `onMessage` of `subscribe` is called once for each message that `validate` accepts. It must not throw, and is not
 *   awaited.
 * - `request` rejects with SWARM_UNREACHABLE (not connected, connection broken, or the handler threw), SWARM_REFUSED
 *   (the peer has no handler for this protocol), SWARM_TOO_LARGE, or the signal's reason. Cancelling it aborts the
 *   signal of the handler. It does not dial, and has no timeout of its own.
 * - There is one handler per protocol. Requests longer than `maxRequestBytes` are cancelled before they are read.
 * - `peerConnected` and `peerDisconnected` alternate for each peer, however many connections there are. `peers` returns
 *   those that connected before `listen`.
 * - `hangUp` closes the connection to a peer. Both sides may connect again.
 * - A banned peer is disconnected, and neither dialled nor accepted until it is unbanned or the network closes. Its
 *   messages are dropped.
 * - After `close` every call rejects with SWARM_CLOSED.
 */
export interface Network {
  readonly peerId: PeerId;
  /** Multiaddrs at which other nodes can dial this one. Empty if it only dials. They may change. */
  addresses(): readonly string[];
  /** Connected peers. */
  peers(): readonly PeerId[];
  listen(events: PeerEvents): () => void;
  /** The address or name of the host of a connected peer. Undefined: not connected, or unknown. */
  hostOf(peer: PeerId): string | undefined;
  /** Resolves when the peer is connected. Tries the given addresses and those that the network knows. */
  dial(peer: PeerId, addresses: readonly string[], options?: Waiting): Promise<void>;
  publish(topic: string, bytes: Uint8Array): Promise<void>;
  subscribe(
    topic: string,
    listener: {
      /** Must be fast and pure, because it runs before the message is passed on. */
      readonly validate: (message: GossipMessage) => GossipVerdict;
      readonly onMessage: (message: GossipMessage) => void;
    },
  ): () => void;
  request(peer: PeerId, protocol: string, bytes: Uint8Array, options: RequestOptions): Promise<Uint8Array>;
  handle(
    protocol: string,
    options: { readonly maxRequestBytes: number },
    handler: (request: Request) => Promise<Answer>,
  ): () => void;
  hangUp(peer: PeerId): void;
  ban(peer: PeerId, reason: string): void;
  unban(peer: PeerId): void;
  close(): Promise<void>;
}
