/**
 * Bans, the lock and limits, which an operator changes on this host or with a setting for the whole cluster. Each change
 * is saved first and then applied, so it survives a restart.
 */
import type { Limits } from '@quarry/summaries';
import type { ImageCatalog, PackStore, PeerId } from '@quarry/content';
import type { Evacuation } from '@quarry/pins';
import type { LazyFiles } from '@quarry/files';
import { parsePeerId, peerOfPublicKey } from '@quarry/network';
import type { Network } from '@quarry/network';
import type { Clock, Logger } from '@quarry/runtime';
import type { ClusterSetting } from '@quarry/tracker';
import { findMember } from '../cluster/member-names.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { limitsOf } from '../common/call-types.ts';
import type { LimitsChange } from '../common/call-types.ts';
import type { StateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';
import { audited } from '../control/audit-log.ts';
import type { AuditLog } from '../control/audit-log.ts';
import type { ControlRoute } from '../control/control-call.ts';
import { ControlError } from '../control/control-error.ts';
import type { ImageLabels } from '../images/image-names.ts';
import { affectedImages } from '../images/purge-images.ts';
import { liveRoutes, othersAtSameHost } from './live-routes.ts';
import { createMemberAnswerer, forwarding } from './member-routes.ts';
import type { BannedPeers, OperatorState, SavedState, SettingFile } from './operator-state.ts';

/**
 * Creates the routes for changes by operators, and serves them to trusted nodes too. Call it before the swarm starts.
 */
export function openLiveControl(deps: {
  readonly operator: OperatorState;
  readonly self: { readonly peer: PeerId; readonly zone: string; readonly host: string };
  readonly hostNames: () => ReadonlyMap<string, string>;
  readonly swarm: QuarrySwarm;
  readonly network: Pick<Network, 'addresses' | 'peers'>;
  readonly trustsPeer: (peer: string) => boolean;
  readonly evacuation: Evacuation;
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly labels: ImageLabels;
  readonly lazyFiles: Pick<LazyFiles, 'list' | 'findReaders' | 'listMounts'>;
  readonly warnings: Warnings;
  readonly clock: Clock;
  readonly logger: Logger;
}): readonly ControlRoute[] {
  const { operator, self, swarm, logger } = deps;
  const { audit, state } = operator;
  const live = createLiveControl({
    ...operator,
    warnings: deps.warnings,
    self: self.peer,
    swarm,
    connected: () => [...deps.network.peers(), ...swarm.figures().transfer.peers.keys()],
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
    async previewDrain(options) {
      return await affectedImages(deps, await deps.evacuation.findSolePacks(options), options);
    },
    async drain(options) {
      const progress = await deps.evacuation.round(options);
      const lazyFiles = await deps.lazyFiles.list(options);
      const lazyReaders = await deps.lazyFiles.findReaders();
      const mounts = await deps.lazyFiles.listMounts();
      return {
        isSafe: progress.solePacks === 0 && lazyFiles.length === 0,
        ...progress,
        lazyFiles,
        lazyReaders,
        mounts,
      };
    },
    findPeer,
    logger,
  });
  swarm.setPaused(state.value.isPaused);
  swarm.handle({
    onSetting: (setting) => live.follow(setting),
    onMemberRequest: createMemberAnswerer({
      routes: routes.map((route) => audited(route, audit)),
      trusts: deps.trustsPeer,
      audit,
      logger,
    }),
  });
  return routes.map((route) => forwarding(route, { self: self.peer, findPeer, swarm, clock: deps.clock }));
}

interface LiveControlDeps {
  readonly self: string;
  readonly swarm: Pick<QuarrySwarm, 'rates' | 'setRates' | 'ban' | 'unban' | 'members' | 'disconnect'>;
  /** The peers that may have a connection to this host, on either port. */
  readonly connected: () => readonly PeerId[];
  readonly state: StateFile<SavedState>;
  readonly settings: SettingFile;
  readonly banned: BannedPeers;
  readonly audit: AuditLog;
  /** The configured limits. Null: none. */
  readonly configured: () => Pick<Limits, 'originBytesPerSecond' | 'originReads'>;
  readonly warnings: Warnings;
  readonly logger: Logger;
}

function createLiveControl(deps: LiveControlDeps) {
  const { self, swarm, state, settings, banned, audit, logger } = deps;
  const limits = (): Limits => limitsOf(swarm.rates());
  const setLimits = (change: LimitsChange): Limits => {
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
    if (admitted) for (const peer of deps.connected()) if (!admitted.includes(peer)) swarm.disconnect(peer);
  };
  const unban = async (peer: string): Promise<boolean> => {
    const { admitted } = state.value;
    if (admitted && !admitted.includes(peer)) await admit([...admitted, peer]);
    const wasBanned = await banned.remove(peer);
    swarm.unban(parsePeerId(peer));
    return wasBanned;
  };
  const apply = async (setting: ClusterSetting): Promise<void> => {
    await settings.keep(setting);
    const { change } = setting;
    switch (change.kind) {
      case 'budget':
      case 'configuredBudget': {
        const { budget } = settings;
        const { originBytesPerSecond, originReads } = deps.configured();
        setLimits(
          budget
            ? { originBytesPerSecond: budget.bytesPerSecond, originReads: budget.reads }
            : { originBytesPerSecond, originReads },
        );
        return;
      }
      case 'ban':
        // The banned node may receive the setting, too. All others disconnect it.
        return change.peer === self
          ? logger.error('an operator banned this host in the whole cluster', { reason: change.reason })
          : await ban(change.peer, change.reason);
      case 'unban':
        await unban(change.peer);
        return;
      case 'lock': {
        // A banned host can connect under a new peer id at the last moment.
        const returned = new Set(othersAtSameHost(banned.all, swarm.members()).map(({ peer }) => peer));
        const members = swarm.members().flatMap(({ peer }) => (returned.has(peer) ? [] : [peer]));
        return await admit([self, peerOfPublicKey(setting.issuer), ...members]);
      }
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
    /** Called by the swarm with a setting that a trusted host has signed. */
    async follow(setting: ClusterSetting): Promise<void> {
      const issuer = peerOfPublicKey(setting.issuer);
      // A setting of this host is already in the log, with the operator who made it.
      if (issuer === self) return await apply(setting);
      const change = { action: 'order', who: { via: 'swarm', peer: issuer } as const, what: setting.change };
      await audit.record(change, async (note) => {
        const before = { limits: limits(), bans: banned.all.length };
        await apply(setting);
        note({ before, after: { limits: limits(), bans: banned.all.length } });
      });
    },
  };
}
