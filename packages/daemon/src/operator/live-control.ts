/**
 * Bans, the lock and limits, which an operator changes on this host or with an order to the whole cluster. Each change is
 * saved first and then applied, so it survives a restart.
 */
import type { LimitsView } from '@quarry/console';
import type { Logger } from '@quarry/runtime';
import type { DaemonSwarm } from '../cluster/daemon-swarm.ts';
import type { AuditLog } from '../control/audit-log.ts';
import { ControlError } from '../control/control-error.ts';
import type { BannedPeer, ControlView, LimitsChange } from '../daemon.ts';
import type { StateFile } from '../state-file.ts';
import type { Warnings } from '../warnings.ts';
import type { BannedPeers } from './banned-peers.ts';
import { limitsOf } from './limits.ts';
import type { OrderFile, StandingOrder } from './order-file.ts';

/** Saved over restarts. */
export interface OperatorState {
  readonly isPaused: boolean;
  readonly isDraining: boolean;
  /** Peer ids of the hosts that may connect while the cluster is locked. Undefined: it is not. */
  readonly admitted?: readonly string[] | undefined;
}

export function viewOf({ isPaused, isDraining, admitted }: OperatorState, { budget }: OrderFile): ControlView {
  return { isPaused, isDraining, isLocked: admitted !== undefined, clusterBudget: budget ?? null };
}

/** Connected peers at the address of a banned one. On loopback each process is a host of its own. Pure. */
export function othersAtSameHost(
  banned: readonly BannedPeer[],
  connected: readonly string[],
  hostOf: (peer: string) => string | undefined,
): readonly { readonly peer: string; readonly reason: string }[] {
  return connected.flatMap((peer) => {
    const host = hostOf(peer);
    if (host === undefined || host === '::1' || host.startsWith('127.')) return [];
    const known = banned.find((one) => one.host === host && one.peer !== peer);
    return known ? [{ peer, reason: `it has the same address as the banned host ${known.peer}` }] : [];
  });
}

export interface LiveControlDeps {
  readonly self: string;
  readonly swarm: Pick<DaemonSwarm, 'rates' | 'setRates' | 'ban' | 'unban' | 'members'>;
  readonly connected: () => readonly string[];
  readonly hangUp: (peer: string) => void;
  readonly state: StateFile<OperatorState>;
  readonly orders: OrderFile;
  readonly banned: BannedPeers;
  readonly audit: AuditLog;
  /** The configured limits. Null: none. */
  readonly configured: () => Pick<LimitsView, 'originBytesPerSecond' | 'originReads'>;
  readonly warnings: Warnings;
  readonly logger: Logger;
}

export type LiveControl = ReturnType<typeof createLiveControl>;

export function createLiveControl(deps: LiveControlDeps) {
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
    swarm.ban(peer, reason);
    await banned.saved();
  };
  const admit = async (admitted: readonly string[] | undefined): Promise<void> => {
    await state.set({ ...state.value, admitted });
    deps.warnings.set('lock', undefined);
    if (admitted) for (const peer of deps.connected()) if (!admitted.includes(peer)) deps.hangUp(peer);
  };
  const unban = async (peer: string): Promise<boolean> => {
    const { admitted } = state.value;
    if (admitted && !admitted.includes(peer)) await admit([...admitted, peer]);
    const wasBanned = await banned.remove(peer);
    swarm.unban(peer);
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
