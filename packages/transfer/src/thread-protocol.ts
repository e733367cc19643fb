/** Messages between the main thread and a transfer thread. */
import type { MessagePort } from 'node:worker_threads';
import type { ChunkFile, WriteTarget, PeerId } from '@quarry/content';
import type { HostsByAddress } from '@quarry/network/messages';
import type { BlockMemory } from './block-memory.ts';
import type { Counters } from './counters.ts';
import type { Endpoint } from './data-addresses.ts';
import type { SegmentLayout } from './segment-layout.ts';
import type { TransferRates } from './transfer-service.ts';

/** Maximum number of entries in each per-peer table. */
export const MAX_PEERS = 4096;

export interface ThreadStart {
  /** 0 for the first thread. No two running threads have the same index. */
  readonly index: number;
  /** The port through which an additional thread accesses the host-wide limits. Undefined in the first thread. */
  readonly toFirst: MessagePort | undefined;
  readonly keys: OwnKeys;
  readonly listen: readonly Endpoint[];
  readonly rates: TransferRates;
  readonly hosts: HostsByAddress;
  readonly host: SendingHost;
  /** The counters of all threads, by thread index. */
  readonly allCounters: readonly Counters[];
  readonly memory: BlockMemory;
}

export interface SendingHost {
  readonly isSeeder: boolean;
  /** This host's link speed, or Infinity if unknown. */
  readonly linkBytesPerSecond: number;
}

export interface OwnKeys {
  readonly peerId: PeerId;
  /** The Ed25519 seed. */
  readonly seed: Uint8Array;
  /** This host's encoded certificate, and the cluster's public key. */
  readonly certificate: Uint8Array;
  readonly cluster: Uint8Array;
}

/**
 * The file of a segment that is being received. Any thread can read its written chunks while holding a grant that
 * includes it.
 */
export interface ArrivingFile {
  readonly target: WriteTarget;
  /**
   * A single shared-memory counter. Whenever more chunks can be relayed, the writing thread increments it and notifies
   * its waiters.
   */
  readonly writes: Int32Array;
}

/** One request to a source, and the file to write the response to. */
export interface ReceiveJob extends ArrivingFile {
  readonly id: number;
  readonly peer: PeerId;
  /** The source's data port endpoints, or a libp2p stream to it. */
  readonly route: readonly Endpoint[] | MessagePort;
  readonly request: Uint8Array;
  readonly layout: SegmentLayout;
  /** Shared memory to write to instead of the target's file. */
  readonly into: Uint8Array | undefined;
  readonly isUrgent: boolean;
  readonly counters: Counters;
}

/** A connectivity probe. Its outcome is `absent` if the small response arrives but no part of a larger one does. */
export type ProbeJob = Pick<ReceiveJob, 'id' | 'peer' | 'route'>;

export interface JobResult {
  /**
   * - `mismatch`: a chunk does not match its digest.
   * - `broken`: the source violated the protocol.
   * - `unreachable`: none of the source's data ports accepted a connection.
   */
  readonly outcome: 'complete' | 'absent' | 'failed' | 'aborted' | 'mismatch' | 'broken' | 'unreachable';
  readonly firstByteMs?: number | undefined;
  /** Set if the file could not be written. */
  readonly writeError?: { readonly code: string | undefined; readonly message: string } | undefined;
}

/** Allows the thread to serve a request until the main thread recalls the grant. */
export interface Grant {
  /** The requested chunks in ascending order, relative to the start of the segment. */
  readonly chunks: readonly number[];
  /** Copied from the request. */
  readonly linkBytesPerSecond: number;
  readonly counters: Counters;
  /**
   * Undefined if the pack is unknown or the peer is not allowed to read it. All remaining chunks are then reported as
   * absent.
   */
  readonly segment: GrantedSegment | undefined;
}

export interface GrantedSegment {
  readonly layout: SegmentLayout;
  /** The file with the cached chunks. Undefined if none are cached. */
  readonly file: ChunkFile | undefined;
  /** The main thread recalls the grant when the stream that writes this file ends. */
  readonly arriving: ArrivingFile | undefined;
  readonly isChecked: boolean;
  /**
   * Whether to report chunks that are neither cached nor arriving as absent. Otherwise the thread requests a new grant
   * for them.
   */
  readonly isFinal: boolean;
}

/**
 * A data port connection that is ready for its handshake. The thread that receives this message owns the file
 * descriptor.
 */
interface AcceptedSocket {
  readonly kind: 'socket';
  readonly fd: number;
}

export type ToThread =
  | AcceptedSocket
  /** Sent to the first thread when another thread starts. `port` is the other end of that thread's `toFirst`. */
  | { readonly kind: 'join'; readonly port: MessagePort }
  | { readonly kind: 'receive'; readonly job: ReceiveJob }
  | { readonly kind: 'probe'; readonly job: ProbeJob }
  | { readonly kind: 'abort'; readonly id: number }
  | { readonly kind: 'prioritize'; readonly id: number }
  /** A peer has opened a libp2p stream. */
  | { readonly kind: 'accept'; readonly peer: PeerId; readonly port: MessagePort }
  | { readonly kind: 'grant'; readonly id: number; readonly grant: Grant }
  | { readonly kind: 'recall'; readonly id: number }
  /** Raises the response to urgent priority. */
  | { readonly kind: 'urgent'; readonly id: number }
  | { readonly kind: 'close'; readonly connection: number }
  | { readonly kind: 'quota'; readonly id: number; readonly bytes: number }
  | { readonly kind: 'rates'; readonly rates: TransferRates }
  | { readonly kind: 'hosts'; readonly hosts: HostsByAddress }
  | { readonly kind: 'disconnect'; readonly peer: PeerId };

/** Requests a grant, and implicitly returns the previous one. */
export interface GrantRequest {
  readonly kind: 'request';
  readonly id: number;
  readonly connection: number;
  readonly request: Uint8Array;
  /** The number of requested chunks that have already been served. */
  readonly servedChunks: number;
}

/** An event on an authenticated inbound connection. */
export type ConnectionEvent =
  | { readonly kind: 'connected'; readonly connection: number; readonly peer: PeerId; readonly isLibp2p: boolean }
  | { readonly kind: 'closed'; readonly connection: number };

export type SenderEvent =
  | GrantRequest
  /** The client has sent `PRIORITIZE`. */
  | { readonly kind: 'prioritized'; readonly id: number }
  /** The thread has returned a recalled grant. */
  | { readonly kind: 'returned'; readonly id: number }
  | { readonly kind: 'take'; readonly id: number; readonly maxBytes: number; readonly isUrgent: boolean }
  | { readonly kind: 'damaged'; readonly id: number; readonly chunks: readonly number[] }
  /** The response is complete, or its connection has closed. */
  | { readonly kind: 'served'; readonly id: number };

export type FromThread =
  | SenderEvent
  | ConnectionEvent
  | AcceptedSocket
  /** The thread is ready for work. The first thread reports the ports of `listen` in `ports`. */
  | { readonly kind: 'ready'; readonly ports: readonly number[] }
  | { readonly kind: 'received'; readonly id: number; readonly result: JobResult };
