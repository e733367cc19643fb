/** What the main thread and a transfer thread send to each other. */
import type { MessagePort } from 'node:worker_threads';
import type { ChunkFile, WriteTarget, PeerId } from '@quarry/content';
import type { HostsByAddress } from '@quarry/network/messages';
import type { Counters } from './counters.ts';
import type { Endpoint } from './data-addresses.ts';
import type { SegmentLayout } from './segment-layout.ts';
import type { TransferRates } from './transfer-service.ts';

/** Maximum number of peers in each table about other hosts. */
export const MAX_PEERS = 4096;

export interface ThreadStart {
  /** 0 for the first thread. No two running threads have the same index. */
  readonly index: number;
  /** The port on which a further thread calls the limits. Undefined in the first thread. */
  readonly toFirst: MessagePort | undefined;
  readonly keys: OwnKeys;
  readonly listen: readonly Endpoint[];
  readonly rates: TransferRates;
  readonly hosts: HostsByAddress;
  readonly host: SendingHost;
  /** The counters of each thread, by its index. */
  readonly allCounters: readonly Counters[];
}

export interface SendingHost {
  readonly isSeeder: boolean;
  /** Speed of its own link. Infinity: unknown. */
  readonly linkBytesPerSecond: number;
}

export interface OwnKeys {
  readonly peerId: PeerId;
  /** The Ed25519 seed. */
  readonly seed: Uint8Array;
  /** The encoded certificate of this host, and the public half of the cluster key. */
  readonly certificate: Uint8Array;
  readonly cluster: Uint8Array;
}

/** The file of a segment that arrives now. Any thread may read its written chunks while it has a grant with it. */
export interface ArrivingFile {
  readonly target: WriteTarget;
  /** One counter in shared memory. The writer increases it, and notifies its waiters, after it has written chunks. */
  readonly writes: Int32Array;
}

/** One request to a source, and the file for its answer. */
export interface ReceiveJob extends ArrivingFile {
  readonly id: number;
  readonly peer: PeerId;
  /** The data ports of the source, or a libp2p stream to it. */
  readonly route: readonly Endpoint[] | MessagePort;
  readonly request: Uint8Array;
  readonly layout: SegmentLayout;
  /** Shared memory that replaces the file of the target. */
  readonly into: Uint8Array | undefined;
  readonly isUrgent: boolean;
  readonly counters: Counters;
}

/** A probe ends as `absent` if its small answer arrives, and nothing of a larger one. */
export type ProbeJob = Pick<ReceiveJob, 'id' | 'peer' | 'route'>;

export interface JobResult {
  /**
   * - `mismatch`: a chunk has the wrong digest.
   * - `broken`: the source broke the protocol.
   * - `unreachable`: no data port of the source accepted a connection.
   */
  readonly outcome: 'complete' | 'absent' | 'failed' | 'aborted' | 'mismatch' | 'broken' | 'unreachable';
  readonly firstByteMs?: number | undefined;
  /** Set if the file could not be written. */
  readonly writeError?: { readonly code: string | undefined; readonly message: string } | undefined;
}

/** Permits the thread to answer a request, until the main thread recalls it. */
export interface Grant {
  /** The requested chunks in ascending order, counted from the start of the segment. */
  readonly chunks: readonly number[];
  /** From the request. */
  readonly linkBytesPerSecond: number;
  readonly counters: Counters;
  /** Undefined: the pack is unknown, or the peer may not read it. All remaining chunks are absent. */
  readonly segment: GrantedSegment | undefined;
}

export interface GrantedSegment {
  readonly layout: SegmentLayout;
  /** The present chunks. Undefined: there are none. */
  readonly file: ChunkFile | undefined;
  /** The main thread recalls the grant when the stream of this file ends. */
  readonly arriving: ArrivingFile | undefined;
  readonly isChecked: boolean;
  /** Whether chunks that are neither present nor arriving are absent. Otherwise the thread asks again for them. */
  readonly isFinal: boolean;
}

/** A connection to the data port whose handshake may begin. The thread that gets the message owns the descriptor. */
interface AcceptedSocket {
  readonly kind: 'socket';
  readonly fd: number;
}

export type ToThread =
  | AcceptedSocket
  /** For the first thread: the other end of a new thread's `toFirst`. */
  | { readonly kind: 'join'; readonly port: MessagePort }
  | { readonly kind: 'receive'; readonly job: ReceiveJob }
  | { readonly kind: 'probe'; readonly job: ProbeJob }
  | { readonly kind: 'abort'; readonly id: number }
  | { readonly kind: 'prioritise'; readonly id: number }
  /** A peer has opened a libp2p stream. */
  | { readonly kind: 'accept'; readonly peer: PeerId; readonly port: MessagePort }
  | { readonly kind: 'grant'; readonly id: number; readonly grant: Grant }
  | { readonly kind: 'recall'; readonly id: number }
  /** The answer is urgent from now on. */
  | { readonly kind: 'urgent'; readonly id: number }
  | { readonly kind: 'close'; readonly connection: number }
  | { readonly kind: 'quota'; readonly id: number; readonly bytes: number }
  | { readonly kind: 'rates'; readonly rates: TransferRates }
  | { readonly kind: 'hosts'; readonly hosts: HostsByAddress }
  | { readonly kind: 'disconnect'; readonly peer: PeerId };

/** Asks for a grant, and returns the earlier one. */
export interface GrantRequest {
  readonly kind: 'request';
  readonly id: number;
  readonly connection: number;
  readonly request: Uint8Array;
  /** Number of requested chunks that were answered already. */
  readonly answered: number;
}

/** About an authenticated connection that another host has opened. */
export type ConnectionEvent =
  | { readonly kind: 'connected'; readonly connection: number; readonly peer: PeerId; readonly isLibp2p: boolean }
  | { readonly kind: 'closed'; readonly connection: number };

export type SenderEvent =
  | GrantRequest
  /** The client has sent `PRIORITISE`. */
  | { readonly kind: 'prioritised'; readonly id: number }
  /** The thread has returned a recalled grant. */
  | { readonly kind: 'returned'; readonly id: number }
  | { readonly kind: 'take'; readonly id: number; readonly maxBytes: number; readonly isUrgent: boolean }
  | { readonly kind: 'damaged'; readonly id: number; readonly chunks: readonly number[] }
  /** The answer is complete, or its connection has closed. */
  | { readonly kind: 'served'; readonly id: number };

export type FromThread =
  | SenderEvent
  | ConnectionEvent
  | AcceptedSocket
  /** The thread takes work now. `ports`: those of `listen`, from the first thread. */
  | { readonly kind: 'ready'; readonly ports: readonly number[] }
  | { readonly kind: 'received'; readonly id: number; readonly result: JobResult };
