/**
 * Bans, the lock and limits, which an operator changes on this host or with an order to the whole cluster. Each change
 * is saved first and then applied, so it survives a restart.
 */
import type { LimitsView } from '@quarry/console';
import type { ImageCatalog, PackStore, PeerId } from '@quarry/content';
import type { Clock, Logger } from '@quarry/runtime';
import { decodeOrder, parsePeerId } from '@quarry/swarm';
import type { Libp2pNetwork, QuarrySwarm } from '@quarry/swarm';
import { findMember } from '../cluster/member-names.ts';
import { limitsOf } from '../common/call-types.ts';
import type { LimitsChange } from '../common/call-types.ts';
import type { StateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';
import { audited } from '../control/audit-log.ts';
import type { AuditLog } from '../control/audit-log.ts';
import type { ControlRoute } from '../control/control-call.ts';
import { ControlError } from '../control/control-error.ts';
import type { ImageLabels } from '../images/image-names.ts';
import { createNodeDrain } from './drain-node.ts';
import { liveRoutes } from './live-routes.ts';
import { createMemberAnswerer, forwarding } from './member-routes.ts';
import { standingOrder } from './operator-state.ts';
import type { BannedPeers, OperatorState, OrderFile, SavedState, StandingOrder } from './operator-state.ts';

/**
 * Creates the routes for changes by operators, and serves them to trusted nodes too. Call it before the swarm starts.
 */
export function openLiveControl(deps: {
  readonly operator: OperatorState;
  readonly self: { readonly peer: PeerId; readonly zone: string; readonly host: string };
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly swarm: QuarrySwarm;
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
  const connected = (): readonly PeerId[] => deps.network.peers();
  const live = createLiveControl({
    ...operator,
    warnings: deps.warnings,
    self: self.peer,
    swarm,
    connected,
    hangUp: (peer) => deps.network.hangUp(peer),
    logger,
  });
  const findPeer = (host: string): PeerId => {
    const members = [{ ...self, addresses: deps.network.addresses() }, ...swarm.members()];
    // A banned host is no member any more.
    const names = deps.hostNames();
    const banned = operator.banned.all.map(({ peer }) => ({
      peer: parsePeerId(peer),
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
    drain: createNodeDrain(deps),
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
  return routes.map((route) => forwarding(route, { self: self.peer, findPeer, swarm, clock: deps.clock }));
}

export interface LiveControlDeps {
  readonly self: string;
  readonly swarm: Pick<QuarrySwarm, 'rates' | 'setRates' | 'ban' | 'unban' | 'members'>;
  readonly connected: () => readonly PeerId[];
  readonly hangUp: (peer: PeerId) => void;
  readonly state: StateFile<SavedState>;
  readonly orders: OrderFile;
  readonly banned: BannedPeers;
  readonly audit: AuditLog;
  /** The configured limits. Null: none. */
  readonly configured: () => Pick<LimitsView, 'originBytesPerSecond' | 'originReads'>;
  readonly warnings: Warnings;
  readonly logger: Logger;
}

export type LiveControl = ReturnType<typeof createLiveControl>;

function createLiveControl(deps: LiveControlDeps) {
  const { self, swarm, state, orders, banned, audit, logger } = deps;
  const limits = (): LimitsView => limitsOf(swarm.rates());
  const setLimits = (change: LimitsChange): LimitsView => {
    const named = Object.entries(change).filter(([, value]) => value !== undefined);
    if (named.length > 0) {
      swarm.setRates(Object.fromEntries(named.map(([name, value]) => [name, value ?? Infinity])));
      logger.info('limits changed', { ...limits() });
    }
    return limits();
  };
  const checkPeer = (peer: string): void => {
    if (peer === self)
      throw new ControlError('CONTROL_BAD_REQUEST', 'a host cannot ban itself. To remove it, stop its daemon', {
        details: { peer },
      });
  };
  const ban = async (peer: string, reason: string): Promise<void> => {
    checkPeer(peer);
    swarm.ban(parsePeerId(peer), reason);
    await banned.saved();
  };
  const admit = async (admitted: readonly string[] | undefined): Promise<void> => {
    await state.update((saved) => ({ ...saved, admitted }));
    deps.warnings.set('lock', undefined);
    if (admitted) for (const peer of deps.connected()) if (!admitted.includes(peer)) deps.hangUp(peer);
  };
  const unban = async (peer: string): Promise<boolean> => {
    const { admitted } = state.value;
    if (admitted && !admitted.includes(peer)) await admit([...admitted, peer]);
    const wasBanned = await banned.remove(peer);
    swarm.unban(parsePeerId(peer));
    return wasBanned;
  };
  const apply = async (order: StandingOrder): Promise<void> => {
    await orders.keep(order);
    const { word } = order;
    switch (word.kind) {
      case 'budget':
      case 'configuredBudget': {
        const { budget } = orders;
        const { originBytesPerSecond, originReads } = deps.configured();
        setLimits(
          budget
            ? { originBytesPerSecond: budget.bytesPerSecond, originReads: budget.reads }
            : { originBytesPerSecond, originReads },
        );
        return;
      }
      case 'ban':
        // The banned node receives the order, too. All others disconnect it.
        return word.peer === self
          ? logger.error('an operator banned this host in the whole cluster', { reason: word.reason })
          : await ban(word.peer, word.reason);
      case 'unban':
        await unban(word.peer);
        return;
      case 'lock':
        return await admit([self, order.issuer, ...swarm.members().map(({ peer }) => peer)]);
      case 'unlock':
        await admit(undefined);
    }
  };
  return {
    limits,
    setLimits,
    /** Throws for this host itself. */
    checkPeer,
    ban,
    /** Resolves to false if the peer was not banned. */
    unban,
    /** Called by the swarm with an order from a trusted node. */
    async follow(order: StandingOrder): Promise<void> {
      // an order of this node is already in the log, with the operator who gave it
      if (order.issuer === self) return await apply(order);
      const change = { action: 'order', who: { via: 'swarm', peer: order.issuer } as const, what: order.word };
      await audit.record(change, async (note) => {
        const before = { limits: limits(), bans: banned.all.length };
        await apply(order);
        note({ before, after: { limits: limits(), bans: banned.all.length } });
      });
    },
  };
}
