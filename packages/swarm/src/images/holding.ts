import { publicDomain, verifyImageRecord } from '@quarry/content';
import type { ImageRecord, Manifest, ManifestId } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import type { Network, PeerId } from '../ports/network.ts';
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
import type { HoldAnswer, HoldMessage, HoldReply, HoldState, SteerMessage } from '../protocol/hold-messages.ts';
import { protocolLimits } from '../protocol/protocol-limits.ts';
import { protocols } from '../protocol/protocol-names.ts';
import { SwarmError } from '../swarm-error.ts';
import { requestFrom } from '../membership/lookup.ts';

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

/** Keeps images for other nodes, and asks others to keep images of this one. */
export interface Holding {
  start(): void;
  stop(): void;
  ask(peer: PeerId, image: Omit<HoldRequest, 'from'>, waiting: { readonly signal: AbortSignal }): Promise<HoldAnswer>;
  status(peer: PeerId, manifest: ManifestId, waiting: { readonly signal: AbortSignal }): Promise<HoldState | undefined>;
  /** Resolves to whether this changed anything on the member. */
  steer(peer: PeerId, message: SteerMessage, waiting: { readonly signal: AbortSignal }): Promise<boolean>;
}

/** Maximum number of (image, asker) pairs to remember. The oldest request is forgotten first. */
const MAX_ASKERS = 16_384;
const ANSWER = { maxBytes: MAX_HOLD_ANSWER_BYTES } as const;

export function createHolding(
  deps: {
    readonly network: Network;
    readonly clock: Clock;
    readonly logger: Logger;
    readonly connect: (peer: PeerId, waiting: { readonly signal: AbortSignal }) => Promise<void>;
    readonly isWithdrawn: (record: ImageRecord) => boolean;
    readonly admits: (peer: PeerId) => boolean;
    readonly ban: (peer: PeerId, reason: string) => void;
  },
  options: HoldingOptions,
): Holding {
  const { network, logger } = deps;
  const askers = new Set<string>();
  let stop = (): void => {};

  const nameOf = (manifest: ManifestId, peer: PeerId): string => `${manifest} ${peer}`;
  const remember = (name: string): void => {
    askers.delete(name);
    askers.add(name);
    if (askers.size > MAX_ASKERS) for (const oldest of [...askers].slice(0, 1)) askers.delete(oldest);
  };
  const decide = async (request: HoldRequest): Promise<HoldAnswer> => {
    const { record, manifest, from } = request;
    verifyImageRecord(record);
    if (!fits(record, manifest)) return { kind: 'refused', reason: 'the record is not that of this manifest' };
    if (deps.isWithdrawn(record)) return { kind: 'refused', reason: 'the image was withdrawn' };
    const answer = await options.onHold(request);
    logger.info('another host asks to store an image here', { image: record.ref, peer: from, answer: answer.kind });
    if (answer.kind === 'accepted') remember(nameOf(manifest.id, from));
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
  const exchange = async (peer: PeerId, message: HoldMessage, signal: AbortSignal): Promise<HoldReply> => {
    const bytes = encodeHoldMessage(message);
    if (bytes.length > protocolLimits.maxHoldBytes) {
      throw new SwarmError('SWARM_TOO_LARGE', 'the manifest is too large to send to another host', {
        details: { bytes: bytes.length, maxBytes: protocolLimits.maxHoldBytes },
      });
    }
    return replyFrom(peer, await requestFrom(deps, peer, protocols.hold, bytes, { signal, ...ANSWER }));
  };
  const replyFrom = (peer: PeerId, reply: Uint8Array): HoldReply => {
    try {
      return decodeHoldReply(reply);
    } catch (error) {
      deps.ban(peer, error instanceof Error ? error.message : String(error));
      throw error;
    }
  };

  return {
    start() {
      const { maxHoldBytes: maxRequestBytes } = protocolLimits;
      const stopHolding = network.handle(protocols.hold, { maxRequestBytes }, async ({ peer, bytes }) =>
        encodeHoldReply(await answer(peer, bytes)),
      );
      const stopSteering = network.handle(protocols.steerHold, { maxRequestBytes: STEER_BYTES }, async (request) =>
        encodeHoldReply(steer(request.peer, request.bytes)),
      );
      stop = () => {
        stopHolding();
        stopSteering();
      };
    },
    stop: () => stop(),
    async ask(peer, image, { signal }) {
      const reply = await exchange(peer, { kind: 'hold', ...image }, signal);
      if (reply.kind === 'accepted' || reply.kind === 'refused') return reply;
      throw unexpected(peer, reply);
    },
    async steer(peer, message, { signal }) {
      const bytes = encodeSteerMessage(message);
      const answered = await requestFrom(deps, peer, protocols.steerHold, bytes, { signal, ...ANSWER });
      return replyFrom(peer, answered).kind === 'accepted';
    },
    async status(peer, manifest, { signal }) {
      const reply = await exchange(peer, { kind: 'status', manifest }, signal);
      if (reply.kind === 'absent') return undefined;
      if (reply.kind === 'accepted' || reply.kind === 'refused') throw unexpected(peer, reply);
      return reply;
    },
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
