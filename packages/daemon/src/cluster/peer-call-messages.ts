/** The requests and answers of the calls between daemons. */
import { imageRef, limits } from '@quarry/content';
import type { ImageRef, ManifestId } from '@quarry/content';
import { pb } from '@quarry/network/messages';
import type { Message } from '@quarry/network/messages';
import type { ProbeResult } from '@quarry/transfer';

/** A record and a manifest. Enough for an image of 100 GB in any layout. */
export const MAX_REPLICA_MESSAGE_BYTES: number = 8 * 1024 * 1024;
export const MAX_REASON_BYTES = 255;
export const MAX_REPORT_NAME_BYTES = 32;
export const MAX_QUERY_BYTES = 4096;
export const MAX_REPORT_BYTES: number = 1024 * 1024;

/** The call `hold`. Both parts have the encoding of `@quarry/content`. */
interface ReplicaMessage {
  readonly record: Uint8Array;
  readonly manifest: Uint8Array;
}

export const replicaMessage: Message<ReplicaMessage> = pb.message<ReplicaMessage>('HoldRequest', {
  record: [1, pb.bytes(limits.maxImageRecordBytes)],
  manifest: [2, pb.bytes(MAX_REPLICA_MESSAGE_BYTES)],
});

/** The answer to `hold` and `release-hold`. */
interface ReplicaDecision {
  readonly isAccepted: boolean;
  readonly reason: string;
}

export const replicaDecision: Message<ReplicaDecision> = pb.message<ReplicaDecision>('HoldDecision', {
  isAccepted: [1, pb.bool],
  reason: [2, pb.text(MAX_REASON_BYTES)],
});

/** The calls `hold-status` and `release-hold`. */
interface ReplicaQuery {
  readonly manifest: ManifestId;
}

export const replicaQuery: Message<ReplicaQuery> = pb.message<ReplicaQuery>('HoldQuery', { manifest: [1, pb.id()] });

interface ReplicaProgress {
  /** `absent`: the host does not keep this image for the caller. */
  readonly kind: 'absent' | 'fetching' | 'complete' | 'failed';
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

export const replicaProgress: Message<ReplicaProgress> = pb.message<ReplicaProgress>('HoldProgress', {
  kind: [1, pb.oneOf(['absent', 'fetching', 'complete', 'failed'])],
  wantedBytes: [2, pb.uint()],
  presentBytes: [3, pb.uint()],
});

/** Maximum number of images of one host in a rehearsal. */
export const MAX_REHEARSED = 64;

/** The call `rehearse`. */
interface RehearseMessage extends ReplicaMessage {
  readonly rehearsal: string;
}

export const rehearseMessage: Message<RehearseMessage> = pb.message<RehearseMessage>('RehearseRequest', {
  record: [1, pb.bytes(limits.maxImageRecordBytes)],
  manifest: [2, pb.bytes(MAX_REPLICA_MESSAGE_BYTES)],
  rehearsal: [3, pb.id()],
});

/** The call `rehearse-status`. It restarts the timeout of the rehearsal, or ends it. */
export interface RehearsalQuery {
  readonly rehearsal: string;
  readonly isEnd: boolean;
}

export const rehearsalQuery: Message<RehearsalQuery> = pb.message<RehearsalQuery>('RehearsalQuery', {
  rehearsal: [1, pb.id()],
  isEnd: [2, pb.bool],
});

export interface RehearsedDownload extends Omit<ReplicaProgress, 'kind'> {
  readonly manifest: ManifestId;
  readonly kind: 'fetching' | 'complete' | 'failed' | 'refused';
  /** Milliseconds since the download has ended, so that clocks need not agree. */
  readonly endedAgoMs: number;
  /** The main reason for the time, or for the failure. */
  readonly why: string;
}

const rehearsedDownload = pb.message<RehearsedDownload>('RehearsedDownload', {
  manifest: [1, pb.id()],
  kind: [2, pb.oneOf(['fetching', 'complete', 'failed', 'refused'])],
  wantedBytes: [3, pb.uint()],
  presentBytes: [4, pb.uint()],
  endedAgoMs: [5, pb.uint()],
  why: [6, pb.text(MAX_REASON_BYTES)],
});

export interface RehearsalState {
  readonly downloads: readonly RehearsedDownload[];
  /** Whether the host has removed the data of the rehearsal. */
  readonly isRestored: boolean;
  /** Uncompressed bytes that the host has received since the start of the rehearsal: from nodes, and from seeders. */
  readonly peerBytes: number;
  readonly storeBytes: number;
}

export const rehearsalState: Message<RehearsalState> = pb.message<RehearsalState>('RehearsalState', {
  downloads: [1, pb.repeated(rehearsedDownload, MAX_REHEARSED)],
  isRestored: [2, pb.bool],
  peerBytes: [3, pb.uint()],
  storeBytes: [4, pb.uint()],
});

/** Names a guest view in the call `keep-view`. */
export interface ViewClaim {
  readonly ref: ImageRef;
  /** Proves that the caller has read the record: see `claimOf`. */
  readonly token: string;
}

const viewRef = pb.mapped<ImageRef, string>(pb.text(255), { encode: (ref) => ref, decode: imageRef });

/** The call `keep-view`. Its answer is a `ReplicaDecision`. */
export interface KeepViewRequest extends ViewClaim {
  readonly isRelease: boolean;
}

export const keepViewRequest: Message<KeepViewRequest> = pb.message<KeepViewRequest>('KeepViewRequest', {
  ref: [1, viewRef],
  token: [2, pb.id()],
  isRelease: [3, pb.bool],
});

/** The call `report`. The query and the answer are JSON. */
interface ReportRequest {
  readonly report: string;
  readonly query: Uint8Array;
}

export const reportRequest: Message<ReportRequest> = pb.message<ReportRequest>('ReportRequest', {
  report: [1, pb.text(MAX_REPORT_NAME_BYTES)],
  query: [2, pb.bytes(MAX_QUERY_BYTES)],
});

/** The answer to the call `probe`, whose request is empty. */
interface ProbeAnswer {
  readonly result: ProbeResult;
}

export const probeAnswer: Message<ProbeAnswer> = pb.message<ProbeAnswer>('ProbeAnswer', {
  result: [1, pb.oneOf(['unknown', 'ok', 'fallback', 'stalled', 'unreachable'])],
});
