/** Calls with which one host asks another one to keep an image, or to download it for a rehearsal. */
import {
  decodeImageRecord,
  decodeManifest,
  encodeImageRecord,
  encodeManifest,
  isGuestView,
  publicDomain,
  verifyImageRecord,
} from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId, PeerId } from '@quarry/content';
import type { CallOptions, Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import { setRecent } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import {
  replicaDecision,
  replicaMessage,
  replicaProgress,
  replicaQuery,
  MAX_REPLICA_MESSAGE_BYTES,
  MAX_REASON_BYTES,
  rehearsalQuery,
  rehearsalState,
  rehearseMessage,
} from './peer-call-messages.ts';
import type { RehearsalQuery, RehearsalState } from './peer-call-messages.ts';

/** A trusted seeder has signed the record, and it fits the manifest. */
export interface ReplicaRequest {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly from: PeerId;
}

export type ReplicaAnswer = { readonly kind: 'accepted' } | { readonly kind: 'refused'; readonly reason: string };

/** Progress of a host that keeps an image for another one. */
export interface ReplicaState {
  readonly kind: 'fetching' | 'complete' | 'failed';
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

export interface RehearsalHandlers {
  /** Like `onReplicate`. The host keeps the image only until the rehearsal ends. */
  readonly onRehearse: (request: ReplicaRequest, rehearsal: string) => ReplicaAnswer;
  readonly rehearsalState: (query: RehearsalQuery, from: PeerId) => Promise<RehearsalState>;
}

export interface ReplicaHandlers extends RehearsalHandlers {
  /** Decides about the request. Starts the fetch if it accepts, and does not wait for its end. */
  readonly onReplicate: (request: ReplicaRequest) => ReplicaAnswer | Promise<ReplicaAnswer>;
  /** Progress with an accepted image. Undefined: this host does not keep it any more. */
  readonly replicaState: (manifest: ManifestId) => ReplicaState | undefined | Promise<ReplicaState | undefined>;
  /** Returns whether a fetch was under way. */
  readonly onRelease: (manifest: ManifestId, from: PeerId) => boolean;
}

export interface ReplicaCalls {
  /** Resolves when the peer has accepted or refused. Also rejects with SWARM_TOO_LARGE for a manifest over 8 MiB. */
  requestReplica(
    peer: PeerId,
    image: Omit<ReplicaRequest, 'from'>,
    options?: AbortOptions & { readonly rehearsal?: string },
  ): Promise<ReplicaAnswer>;
  /** The answer has no downloads if the peer is not in this rehearsal, or was restarted. */
  rehearsalStatus(peer: PeerId, query: RehearsalQuery, abortOptions?: AbortOptions): Promise<RehearsalState>;
  /** Undefined: the peer does not keep the image for this host, or was restarted. */
  replicaStatus(peer: PeerId, manifest: ManifestId, abortOptions?: AbortOptions): Promise<ReplicaState | undefined>;
  /** Resolves to false if there was nothing to change. The peer still fetches a released image for other hosts. */
  releaseReplica(peer: PeerId, manifest: ManifestId, abortOptions?: AbortOptions): Promise<boolean>;
}

/** Maximum number of (image, caller) pairs to remember. The oldest request is forgotten first. */
const MAX_CALLERS = 16_384;
/** Limit on new requests of one peer. */
const REQUEST_LIMIT = { burst: 256, perSecond: 32 };
/** Maximum size of all messages except the request to hold an image. */
const MAX_SMALL_BYTES = 1024;
const MAX_STATE_BYTES = 32 * 1024;

export function serveReplicaCalls(
  deps: {
    readonly network: Pick<Network, 'handle'>;
    readonly clock: Clock;
    readonly logger: Logger;
    readonly isSigned: (record: ImageRecord) => boolean;
    readonly hasTombstone: (record: ImageRecord) => boolean;
  },
  handlers: ReplicaHandlers,
): void {
  const { network, logger } = deps;
  const admits = createRequestLimit(deps.clock, REQUEST_LIMIT);
  /** Only a host that has asked for an image learns whether this host has it. */
  const callers = new Map<string, true>();
  const decide = async (from: PeerId, bytes: Uint8Array, rehearsal?: string): Promise<ReplicaAnswer> => {
    if (!admits(from)) return { kind: 'refused', reason: 'too many requests. Try again later' };
    const { record, manifest } = decodeImage(bytes);
    if (!deps.isSigned(record))
      return { kind: 'refused', reason: 'no seeder that this host trusts has signed the image' };
    // A host would keep a view that has outlived its image.
    if (isGuestView(record.ref)) return { kind: 'refused', reason: 'a guest view is not stored for other hosts' };
    if (!fits(record, manifest)) return { kind: 'refused', reason: 'the record is not that of this manifest' };
    if (deps.hasTombstone(record)) return { kind: 'refused', reason: 'the image was withdrawn' };
    if (rehearsal !== undefined) return handlers.onRehearse({ record, manifest, from }, rehearsal);
    const answer = await handlers.onReplicate({ record, manifest, from });
    logger.info('another host asks to store an image here', { image: record.ref, peer: from, answer: answer.kind });
    if (answer.kind === 'accepted') setRecent(callers, `${manifest.id} ${from}`, true, MAX_CALLERS);
    return answer;
  };
  const encode = (answer: ReplicaAnswer): Uint8Array => {
    const reason = answer.kind === 'refused' ? oneLine(answer.reason) : '';
    return replicaDecision.encode({ isAccepted: answer.kind === 'accepted', reason });
  };
  const large = { maxRequestBytes: MAX_REPLICA_MESSAGE_BYTES };
  network.handle('hold', large, async ({ peer, bytes }) => encode(await decide(peer, bytes)));
  network.handle('rehearse', large, async ({ peer, bytes }) =>
    encode(await decide(peer, bytes, rehearseMessage.decode(bytes).rehearsal)),
  );
  network.handle('rehearse-status', { maxRequestBytes: MAX_SMALL_BYTES }, async ({ peer, bytes }) => {
    const { downloads, ...state } = await handlers.rehearsalState(rehearsalQuery.decode(bytes), peer);
    return rehearsalState.encode({ downloads: downloads.map((one) => ({ ...one, why: oneLine(one.why) })), ...state });
  });
  network.handle('hold-status', { maxRequestBytes: MAX_SMALL_BYTES }, async ({ peer, bytes }) => {
    const { manifest } = replicaQuery.decode(bytes);
    const state = callers.has(`${manifest} ${peer}`) ? await handlers.replicaState(manifest) : undefined;
    return replicaProgress.encode(state ?? { kind: 'absent', wantedBytes: 0, presentBytes: 0 });
  });
  network.handle('release-hold', { maxRequestBytes: MAX_SMALL_BYTES }, async ({ peer, bytes }) => {
    const { manifest } = replicaQuery.decode(bytes);
    const isAccepted = callers.delete(`${manifest} ${peer}`) && handlers.onRelease(manifest, peer);
    return replicaDecision.encode({ isAccepted, reason: '' });
  });
}

export function createReplicaCalls(
  call: (peer: PeerId, name: string, request: Uint8Array, options: CallOptions) => Promise<Uint8Array>,
): ReplicaCalls {
  const small = (abortOptions: AbortOptions | undefined): CallOptions => ({
    signal: abortOptions?.signal,
    maxBytes: MAX_SMALL_BYTES,
  });
  return {
    async requestReplica(peer, { record, manifest }, abortOptions) {
      const parts = { record: encodeImageRecord(record), manifest: encodeManifest(manifest) };
      const rehearsal = abortOptions?.rehearsal;
      const request = rehearsal ? rehearseMessage.encode({ ...parts, rehearsal }) : replicaMessage.encode(parts);
      if (request.length > MAX_REPLICA_MESSAGE_BYTES) {
        throw new SwarmError('SWARM_TOO_LARGE', 'the manifest is too large to send to another host', {
          details: { bytes: request.length, maxBytes: MAX_REPLICA_MESSAGE_BYTES },
        });
      }
      const name = rehearsal ? 'rehearse' : 'hold';
      const { isAccepted, reason } = replicaDecision.decode(await call(peer, name, request, small(abortOptions)));
      return isAccepted ? { kind: 'accepted' } : { kind: 'refused', reason };
    },
    async rehearsalStatus(peer, query, { signal } = {}) {
      const options = { signal, maxBytes: MAX_STATE_BYTES };
      return rehearsalState.decode(await call(peer, 'rehearse-status', rehearsalQuery.encode(query), options));
    },
    async replicaStatus(peer, manifest, abortOptions) {
      const answer = await call(peer, 'hold-status', replicaQuery.encode({ manifest }), small(abortOptions));
      const { kind, ...bytes } = replicaProgress.decode(answer);
      return kind === 'absent' ? undefined : { kind, ...bytes };
    },
    async releaseReplica(peer, manifest, abortOptions) {
      const request = replicaQuery.encode({ manifest });
      return replicaDecision.decode(await call(peer, 'release-hold', request, small(abortOptions))).isAccepted;
    },
  };
}

/** Checks the signature of the record, and that the record names this manifest. */
function decodeImage(bytes: Uint8Array): Omit<ReplicaRequest, 'from'> {
  const parts = replicaMessage.decode(bytes);
  try {
    const record = decodeImageRecord(parts.record);
    verifyImageRecord(record);
    return { record, manifest: decodeManifest(parts.manifest, record.manifest) };
  } catch (cause) {
    throw new SwarmError('SWARM_BAD_MESSAGE', 'a request to store an image is not valid', { cause });
  }
}

function fits(record: ImageRecord, manifest: Manifest): boolean {
  const isSameHash = !record.hash || !manifest.hash || record.hash.value === manifest.hash.value;
  const isSameImage = record.domain === manifest.domain && record.imageBytes === manifest.imageBytes;
  // Without a hash only this caller could find the record of a private image again.
  return isSameHash && isSameImage && (record.domain === publicDomain || record.hash !== undefined);
}

/** Replaces control characters by spaces, and cuts the text between two characters. */
function oneLine(reason: string): string {
  const line = reason.replace(/\p{Cc}/gu, ' ');
  return line.slice(0, new TextEncoder().encodeInto(line, new Uint8Array(MAX_REASON_BYTES)).read);
}
