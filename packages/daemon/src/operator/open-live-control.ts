import { join } from 'node:path';
import type { ImageCatalog, PackStore } from '@quarry/content';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { decodeOrder, encodeOrder, parsePeerId, peerOfPublicKey, subjectOf } from '@quarry/swarm';
import type { Libp2pNetwork, Order } from '@quarry/swarm';
import type { DaemonSwarm } from '../cluster/daemon-swarm.ts';
import { findMember } from '../cluster/member-names.ts';
import type { Config } from '../config/config.ts';
import { createAuditLog } from '../control/audit-log.ts';
import { audited } from '../control/audit-routes.ts';
import type { ControlRoute } from '../control/control-call.ts';
import type { ControlView } from '../daemon.ts';
import type { ImageLabels } from '../images/image-labels.ts';
import { fits, listOf, optional } from '../json.ts';
import { openStateFile } from '../state-file.ts';
import type { Warnings } from '../warnings.ts';
import { loadBannedPeers } from './banned-peers.ts';
import { createNodeDrain } from './drain-node.ts';
import { limitsOf } from './limits.ts';
import { createLiveControl, viewOf } from './live-control.ts';
import type { OperatorState as SavedState } from './live-control.ts';
import { liveRoutes } from './live-routes.ts';
import { createMemberAnswerer, forwarding } from './member-routes.ts';
import { openOrderFile } from './order-file.ts';
import type { StandingOrder } from './order-file.ts';
import { createPauseGate } from './pause-gate.ts';

/** What operators set in earlier runs, and the log of what they change. */
export type OperatorState = Awaited<ReturnType<typeof openOperatorState>>;

export async function openOperatorState(
  deps: {
    readonly config: Config;
    readonly clock: Clock;
    readonly logger: Logger;
    readonly warnings: Warnings;
  },
  lifecycle: Lifecycle,
) {
  const { config, logger, warnings } = deps;
  const { dataDirectory } = config.node;
  const banned = await loadBannedPeers(join(dataDirectory, 'banned.json'), deps);
  lifecycle.onClose('the list of banned peers', () => banned.settled());
  const audit = createAuditLog(deps, { path: join(dataDirectory, 'audit.jsonl') });
  lifecycle.onClose('the audit log', () => audit.close());
  const state = await openStateFile<SavedState>(join(dataDirectory, 'operator.json'), {
    absent: { isPaused: false, isDraining: false },
    isValid: (value) =>
      fits<SavedState>(value, { isPaused: 'boolean', isDraining: 'boolean', admitted: optional(listOf('string')) }),
    loss: 'this host is now neither paused nor drained, and accepts every host with the cluster key',
    warnings,
  });
  const orders = await openOrderFile(dataDirectory, readOrder, warnings);
  const gate = createPauseGate();
  gate.setShut(state.value.isPaused);
  const { budget } = orders;
  let configured = config.limits;
  if (state.value.isPaused || state.value.isDraining || budget)
    logger.warn('earlier changes by an operator (pause, drain or limits) are still in effect', {
      ...state.value,
      clusterBudget: budget,
    });
  return {
    banned,
    audit,
    state,
    orders,
    /** Shut while reads from the origin are paused. */
    gate,
    /** The configured limits, or the budget that an operator set for the whole cluster. */
    get limits(): Config['limits'] {
      if (!orders.budget) return configured;
      const { bytesPerSecond, reads } = orders.budget;
      return { ...configured, originBytesPerSecond: bytesPerSecond ?? Infinity, originReads: reads ?? Infinity };
    },
    configured: () => limitsOf(configured),
    /** Replaces the configured limits. The caller applies them. */
    configure: (limits: Config['limits']): void => void (configured = limits),
    view: (): ControlView => viewOf(state.value, orders),
    /** Whether the peer may connect. All may, unless an operator has locked the cluster. */
    admits(peer: string): boolean {
      const { admitted } = state.value;
      if (!admitted || admitted.includes(peer)) return true;
      const remedy = `If it is a new host of yours, run "quarry ban --remove ${peer} --cluster" on a seeder`;
      warnings.set('lock', `the cluster is locked, so ${peer} cannot connect. ${remedy}`);
      return false;
    },
  };
}

/**
 * Answers what operators change while the node runs, also when they send it through another node. Call it before the swarm starts.
 */
export function openLiveControl(deps: {
  readonly operator: OperatorState;
  readonly self: { readonly peer: string; readonly zone: string; readonly host: string };
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly swarm: DaemonSwarm;
  readonly network: Libp2pNetwork;
  readonly trustsPeer: (peer: string) => boolean;
  readonly trustsKey: (key: Uint8Array) => boolean;
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly labels: ImageLabels;
  readonly warnings: Warnings;
  readonly clock: Clock;
  readonly logger: Logger;
}): readonly ControlRoute[] {
  const { operator, self, swarm, logger } = deps;
  const { audit, state, orders } = operator;
  const connected = (): readonly string[] => deps.network.peers();
  const live = createLiveControl({
    ...operator,
    warnings: deps.warnings,
    self: self.peer,
    swarm,
    connected,
    hangUp: (peer) => deps.network.hangUp(parsePeerId(peer)),
    logger,
  });
  const findPeer = (host: string): string => {
    const members = [{ ...self, addresses: deps.network.addresses() }, ...swarm.members()];
    // A banned host is no member any more.
    const names = deps.hostNames();
    const banned = operator.banned.all.map(({ peer }) => ({
      peer,
      zone: '',
      host: names.get(peer) ?? '',
      addresses: [],
    }));
    return findMember(host, [...members, ...banned.filter(({ peer }) => !members.some((one) => one.peer === peer))]);
  };
  const routes = liveRoutes({
    ...operator,
    live,
    swarm,
    connected,
    hostOf: (peer) => deps.network.hostOf(parsePeerId(peer)),
    drain: createNodeDrain({ ...deps, findSole: (waiting) => swarm.findSole(waiting), holding: swarm }),
    findPeer,
    logger,
  });
  swarm.setPaused(state.value.isPaused);
  swarm.handle({
    trustsOrders: deps.trustsKey,
    earlierOrders: orders.all.map(({ signed }) => decodeOrder(Buffer.from(signed, 'base64'))),
    onOrder: (order) => live.follow(standingOrder(order)),
    onMemberRequest: createMemberAnswerer({
      routes: routes.map((route) => audited(route, audit)),
      trusts: deps.trustsPeer,
      audit,
      logger,
    }),
  });
  const askMember: DaemonSwarm['askMember'] = (peer, bytes, waiting) => swarm.askMember(peer, bytes, waiting);
  return routes.map((route) => forwarding(route, { self: self.peer, findPeer, askMember, clock: deps.clock }));
}

function standingOrder(order: Order): StandingOrder {
  return {
    word: order.word,
    issuer: peerOfPublicKey(order.issuer),
    subject: subjectOf(order),
    signed: Buffer.from(encodeOrder(order)).toString('base64'),
  };
}

/** Returns undefined for text that is not a signed order. */
function readOrder(signed: string): StandingOrder | undefined {
  try {
    return standingOrder(decodeOrder(Buffer.from(signed, 'base64')));
  } catch {
    return undefined;
  }
}
