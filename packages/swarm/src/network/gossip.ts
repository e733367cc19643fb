import { gossipsub, StrictSign, TopicValidatorResult } from '@libp2p/gossipsub';
import type { GossipSub, GossipSubComponents, Message } from '@libp2p/gossipsub';
import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { createRequestLimit } from '../peer-limits.ts';
import type { GossipMessage, GossipVerdict, Network } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { peerIdOf } from './addresses.ts';

export interface Gossip extends Pick<Network, 'publish' | 'subscribe'> {
  /** Creates the libp2p service. Called once. */
  readonly service: (components: GossipSubComponents) => GossipSub;
}

export interface GossipDeps {
  readonly clock: Clock;
  readonly isBanned: (peer: PeerId) => boolean;
}

/**
 * Interval at which gossipsub maintains its mesh, announces recent messages to other peers, and updates scores. The
 * default of one second caused much of the traffic between idle nodes. With this value a lost message arrives up to 6 s
 * later.
 */
const HEARTBEAT_MS = 3000;
/** Far below gossipsub's graylist (-80), so messages of such a peer are not even decoded. */
const BANNED_SCORE = -1_000_000;
/**
 * Limit on new messages from one neighbour. A node receives about 500 in a second from all neighbours together, and
 * some thousands while a cluster starts.
 */
const NEIGHBOUR_BOUNDS = { burst: 20_000, perSecond: 2000 };
/** Number of messages in one RPC, because an answer to IWANT contains several. */
const RPC_MESSAGES = 32;

/**
 * Each neighbour in the mesh sends its own copy of a message, and each copy is decrypted and decoded. So the mesh is
 * smaller than by default (4 to 12 neighbours, and 6 more that receive announcements every second). Two other peers
 * announce what was lost, and all announcements of Quarry are repeated anyway.
 */
const mesh = {
  D: 4,
  Dlo: 3,
  Dhi: 6,
  Dscore: 2,
  Dout: 1,
  Dlazy: 2,
  gossipFactor: 0.1,
  // "I have this message already" is a message, too. Only send it for long ones.
  idontwantMinDataSize: 32 * 1024,
} as const;

type Subscription = Parameters<Network['subscribe']>[1];

export function createGossip({ clock, isBanned }: GossipDeps, { maxGossipBytes }: { maxGossipBytes: number }): Gossip {
  const penalties = createGossipPenalties(clock);
  const admits = createRequestLimit(clock, NEIGHBOUR_BOUNDS);
  let pubsub: GossipSub | undefined;
  const running = (): GossipSub => {
    if (pubsub) return pubsub;
    throw new SwarmError('SWARM_CLOSED', 'the network has not started');
  };
  const create = gossipsub({
    globalSignaturePolicy: StrictSign,
    fallbackToFloodsub: false,
    floodPublish: false,
    heartbeatInterval: HEARTBEAT_MS,
    emitSelf: false,
    allowPublishToZeroTopicPeers: true,
    ...mesh,
    // The signature covers author and number. So copies from other neighbours are dropped before it is checked again.
    fastMsgIdFn: ({ from, seqno }) =>
      `${Buffer.from(from ?? []).toString('latin1')}/${Buffer.from(seqno ?? []).toString('latin1')}`,
    maxInboundDataLength: RPC_MESSAGES * maxGossipBytes,
    maxOutboundBufferSize: RPC_MESSAGES * maxGossipBytes,
    scoreParams: {
      // By default gossipsub punishes more than ten peers behind one address, such as a rack behind a NAT, or a test on
      // loopback.
      IPColocationFactorWeight: 0,
      decayInterval: HEARTBEAT_MS,
      // Hosts with busy CPUs sometimes answer late. By default three late answers within seconds would silence them.
      behaviourPenaltyThreshold: 30,
      appSpecificWeight: 1,
      appSpecificScore: (peer) => (isBanned(peer as PeerId) ? BANNED_SCORE : penalties.scoreOf(peer as PeerId)),
    },
  });

  const subscriptions = new Map<string, Set<Subscription>>();
  const judge = (topic: string, neighbour: PeerId, received: Message): TopicValidatorResult => {
    if (!admits(neighbour)) {
      // After some more, gossipsub drops the messages of this neighbour before it checks their signatures.
      penalties.add(neighbour);
      return TopicValidatorResult.Ignore;
    }
    const message = read(received, maxGossipBytes);
    if (message && isBanned(message.author)) return TopicValidatorResult.Ignore;
    const verdicts = new Set<GossipVerdict>();
    for (const { validate, onMessage } of subscriptions.get(topic) ?? []) {
      const verdict = message ? validate(message) : 'reject';
      verdicts.add(verdict);
      if (message && verdict === 'accept') onMessage(message);
    }
    if (verdicts.has('accept')) return TopicValidatorResult.Accept;
    if (!verdicts.has('reject')) return TopicValidatorResult.Ignore;
    penalties.add(neighbour);
    return TopicValidatorResult.Reject;
  };

  return {
    service: (components) => {
      pubsub = ignoringOtherTopics(endingAtOnce(create(components)));
      return pubsub;
    },
    async publish(topic, bytes) {
      if (bytes.byteLength > maxGossipBytes) {
        throw new SwarmError('SWARM_TOO_LARGE', `a message of ${bytes.byteLength} bytes, more than ${maxGossipBytes}`, {
          details: { topic },
        });
      }
      await running().publish(topic, bytes);
    },
    subscribe(topic, listener) {
      const gossip = running();
      const subscription = { ...listener };
      const all = subscriptions.get(topic) ?? new Set();
      subscriptions.set(topic, all.add(subscription));
      if (all.size === 1) {
        gossip.topicValidators.set(topic, (neighbour, received) => judge(topic, peerIdOf(neighbour), received));
        gossip.subscribe(topic);
      }
      return () => {
        if (!all.delete(subscription) || all.size > 0) return;
        subscriptions.delete(topic);
        gossip.unsubscribe(topic);
        gossip.topicValidators.delete(topic);
      };
    },
  };
}

/** gossipsub 17.1 stores and forwards messages of any size on topics that this node has not subscribed to. */
function ignoringOtherTopics(pubsub: GossipSub): GossipSub {
  const { topicValidators } = pubsub;
  const find = topicValidators.get.bind(topicValidators);
  topicValidators.get = (topic) => find(topic) ?? (() => TopicValidatorResult.Ignore);
  return pubsub;
}

/** gossipsub 17.1 does not cancel the timer of its next heartbeat when it stops. That keeps the process alive. */
function endingAtOnce(pubsub: GossipSub): GossipSub {
  const service = pubsub as GossipSub & { stop(): Promise<void> };
  const stop = service.stop.bind(service);
  service.stop = async () => {
    const { heartbeatTimeout } = Reflect.get(pubsub, 'status') as { readonly heartbeatTimeout?: NodeJS.Timeout };
    clearTimeout(heartbeatTimeout);
    await stop();
  };
  return service;
}

/** Undefined for messages that are not signed by a member's type of key, or too large. */
function read(message: Message, maxGossipBytes: number): GossipMessage | undefined {
  if (message.type !== 'signed' || message.from.type !== 'Ed25519' || message.data.byteLength > maxGossipBytes)
    return undefined;
  return { author: peerIdOf(message.from), bytes: message.data };
}

/**
 * Points for each rejected message that a peer passed on. Below -10 gossipsub sends nothing to a peer, and below -80 it
 * ignores the peer.
 */
const POINTS_PER_REJECT = 10;
const HALVING_MS = 60_000;

/**
 * Penalties for invalid messages over all topics. They halve every minute, so that one invalid message is forgiven, and
 * a peer that sends many is ignored for minutes. gossipsub's own penalty (P4) would need every topic before the node
 * starts.
 */
export interface GossipPenalties {
  add(peer: PeerId): void;
  /** The application-specific score for gossipsub: 0 or less. */
  scoreOf(peer: PeerId): number;
}

export function createGossipPenalties(clock: Clock): GossipPenalties {
  const penalties = new Map<PeerId, { points: number; atMs: number }>();
  const pointsNow = (peer: PeerId): number => {
    const penalty = penalties.get(peer);
    return penalty ? penalty.points * 2 ** ((penalty.atMs - clock.now()) / HALVING_MS) : 0;
  };
  return {
    add(peer) {
      for (const other of penalties.keys()) if (pointsNow(other) < 1) penalties.delete(other);
      penalties.set(peer, { points: pointsNow(peer) + POINTS_PER_REJECT, atMs: clock.now() });
    },
    scoreOf: (peer) => 0 - pointsNow(peer),
  };
}
