import { publicDomain, verifyImageRecord } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId, PeerId } from '@quarry/content';
import {
  decodeHoldMessage,
  decodeHoldReply,
  encodeHoldMessage,
  encodeHoldReply,
  MAX_HOLD_ANSWER_BYTES,
  decodeSteerMessage,
  encodeSteerMessage,
  STEER_BYTES,
} from '../protocol/hold-messages.ts';
import type { HoldAnswer, HoldReply, HoldState, SteerMessage } from '../protocol/hold-messages.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { requestFrom, decodeOrBan } from '../membership/lookup.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import { setRecent } from '../peer-limits.ts';
import type { ImageDeps } from './image-deps.ts';

/**
 * Another member asks this node to fetch and keep the image. The record is signed and fits the manifest. Whether its
 * publisher is trusted has not been checked.
 */
export interface HoldRequest {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  readonly from: PeerId;
}

export interface HoldingOptions {
  /** Decides about the request. Starts the fetch if it accepts, and does not wait for its end. */
  readonly onHold: (request: HoldRequest) => HoldAnswer | Promise<HoldAnswer>;
  /** Progress with an accepted image. Undefined: this node does not keep it any more. */
  readonly holdState: (manifest: ManifestId) => HoldState | undefined | Promise<HoldState | undefined>;
  /**
   * A node that asked for an image, or is about to, limits its speed or releases it. Returns whether this changes
   * anything now or soon. Must not throw.
   */
  readonly onSteer: (message: SteerMessage, from: PeerId) => boolean;
}

/** Maximum number of (image, asker) pairs to remember. The oldest request is forgotten first. */
const MAX_ASKERS = 16_384;
/** Keeps images for other nodes. */
export function serveHolding(
  deps: ImageDeps & { readonly isWithdrawn: (record: ImageRecord) => boolean },
  options: HoldingOptions,
): void {
  const { network, logger } = deps;
  const askers = new Map<string, true>();

  const nameOf = (manifest: ManifestId, peer: PeerId): string => `${manifest} ${peer}`;
  const decide = async (request: HoldRequest): Promise<HoldAnswer> => {
    const { record, manifest, from } = request;
    verifyImageRecord(record);
    if (!fits(record, manifest)) return { kind: 'refused', reason: 'the record is not that of this manifest' };
    if (deps.isWithdrawn(record)) return { kind: 'refused', reason: 'the image was withdrawn' };
    const answer = await options.onHold(request);
    logger.info('another host asks to store an image here', { image: record.ref, peer: from, answer: answer.kind });
    if (answer.kind === 'accepted') setRecent(askers, nameOf(manifest.id, from), true, MAX_ASKERS);
    return answer;
  };
  const answer = async (peer: PeerId, bytes: Uint8Array): Promise<HoldReply> => {
    const message = decodeHoldMessage(bytes);
    if (message.kind === 'hold') {
      if (!deps.admits(peer)) return { kind: 'refused', reason: 'too many requests. Try again later' };
      const { record, manifest } = message;
      return decide({ record, manifest, from: peer });
    }
    if (!askers.has(nameOf(message.manifest, peer))) return { kind: 'absent' };
    return (await options.holdState(message.manifest)) ?? { kind: 'absent' };
  };
  const steer = (peer: PeerId, bytes: Uint8Array): HoldReply => {
    const message = decodeSteerMessage(bytes);
    const name = nameOf(message.manifest, peer);
    const mayBe = message.kind === 'release' ? askers.delete(name) : askers.has(name) || deps.admits(peer);
    return { kind: mayBe && options.onSteer(message, peer) ? 'accepted' : 'absent' };
  };
  network.handle(protocols.hold, { maxRequestBytes: protocolLimits.maxHoldBytes }, async ({ peer, bytes }) =>
    encodeHoldReply(await answer(peer, bytes)),
  );
  network.handle(protocols.steerHold, { maxRequestBytes: STEER_BYTES }, async ({ peer, bytes }) =>
    encodeHoldReply(steer(peer, bytes)),
  );
}

/** A member that keeps images for this node. QuarrySwarm describes the calls. */
export interface RemoteHolder {
  ask(image: Omit<HoldRequest, 'from'>): Promise<HoldAnswer>;
  status(manifest: ManifestId): Promise<HoldState | undefined>;
  steer(message: SteerMessage): Promise<boolean>;
}

export function remoteHolder(deps: LookupDeps, peer: PeerId, signal: AbortSignal): RemoteHolder {
  const request = async (protocol: string, bytes: Uint8Array): Promise<HoldReply> => {
    const reply = await requestFrom(deps, peer, protocol, bytes, { signal, maxBytes: MAX_HOLD_ANSWER_BYTES });
    return decodeOrBan(deps, peer, reply, decodeHoldReply);
  };
  return {
    async ask(image) {
      const bytes = encodeHoldMessage({ kind: 'hold', ...image });
      if (bytes.length > protocolLimits.maxHoldBytes) {
        throw new SwarmError('SWARM_TOO_LARGE', 'the manifest is too large to send to another host', {
          details: { bytes: bytes.length, maxBytes: protocolLimits.maxHoldBytes },
        });
      }
      const reply = await request(protocols.hold, bytes);
      if (reply.kind === 'accepted' || reply.kind === 'refused') return reply;
      throw unexpected(peer, reply);
    },
    async status(manifest) {
      const reply = await request(protocols.hold, encodeHoldMessage({ kind: 'status', manifest }));
      if (reply.kind === 'accepted' || reply.kind === 'refused') throw unexpected(peer, reply);
      return reply.kind === 'absent' ? undefined : reply;
    },
    steer: async (message) => (await request(protocols.steerHold, encodeSteerMessage(message))).kind === 'accepted',
  };
}

function fits(record: ImageRecord, manifest: Manifest): boolean {
  const isSameHash = !record.hash || !manifest.hash || record.hash.value === manifest.hash.value;
  const isSameImage = record.domain === manifest.domain && record.imageBytes === manifest.imageBytes;
  // Without a hash only this asker could find the record of a private image again.
  return isSameHash && isSameImage && (record.domain === publicDomain || record.hash !== undefined);
}

function unexpected(peer: PeerId, reply: HoldReply): SwarmError {
  return new SwarmError('SWARM_BAD_MESSAGE', `the peer answers "${reply.kind}" to another question`, {
    details: { peer },
  });
}
