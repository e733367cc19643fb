/**
 * Applies bans, limits and pauses, which an operator changes either on this host or through a cluster-wide setting. Bans and
 * cluster-wide settings are persisted, so that they survive a restart.
 */
import type { Limits } from '@quarry/summaries';
import { parsePeerId, peerOfPublicKey } from '@quarry/network';
import type { Logger } from '@quarry/runtime';
import { isHostChange } from '@quarry/tracker';
import type { ClusterSetting, OriginLimit } from '@quarry/tracker';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { limitsOf } from '../../common/call-types.ts';
import type { LimitsChange } from '../../common/call-types.ts';
import type { StateFile } from '../../common/state-file.ts';
import type { AuditLog } from '../../control/audit-log.ts';
import { ControlError } from '../../control/control-error.ts';
import { eventOfSetting } from '../../operator/host-events.ts';
import type { HostFile } from '../../operator/host-file.ts';
import type { BannedPeers, SavedState, SettingFile } from '../../operator/operator-state.ts';

interface LiveControlDeps {
  readonly self: string;
  readonly isSeeder: boolean;
  readonly hosts: HostFile;
  readonly swarm: Pick<
    QuarrySwarm,
    'rates' | 'setRates' | 'setSignedLimit' | 'setPaused' | 'ban' | 'unban' | 'disconnect'
  >;
  readonly state: StateFile<SavedState>;
  readonly settings: SettingFile;
  readonly banned: BannedPeers;
  readonly audit: AuditLog;
  /** Returns the configured limits, in which null means unlimited. */
  readonly configured: () => Pick<Limits, 'originBytesPerSecond' | 'originReads'>;
  readonly logger: Logger;
}

export function createLiveControl(deps: LiveControlDeps) {
  const { self, swarm, settings, banned, audit, logger } = deps;
  const limits = (): Limits => limitsOf(swarm.rates());
  const setLimits = (change: LimitsChange): Limits => {
    const named = Object.entries(change).filter(([, value]) => value !== undefined);
    if (named.length > 0) {
      swarm.setRates(Object.fromEntries(named.map(([name, value]) => [name, value ?? Infinity])));
      logger.info('limits changed', { ...limits() });
    }
    return limits();
  };
  const setPaused = async (isPaused: boolean): Promise<void> => {
    await deps.state.update((saved) => ({ ...saved, isPaused }));
    swarm.setPaused(isPaused);
    logger.info(isPaused ? 'paused reads from Glance' : 'resumed');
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
  const unban = async (peer: string): Promise<boolean> => {
    if (settings.isBanned(parsePeerId(peer)))
      throw new ControlError(
        'CONTROL_BAD_REQUEST',
        'that host is banned cluster-wide: run the command on a seeder with --cluster',
      );
    const wasBanned = await banned.remove(peer);
    swarm.unban(parsePeerId(peer));
    return wasBanned;
  };
  const apply = async (setting: ClusterSetting): Promise<void> => {
    const { change } = setting;
    // Apply a ban before saving the setting, so that a full disk cannot leave a banned host connected. A host that
    // receives its own ban saves and logs it, but does not apply it.
    if (change.kind === 'ban' && change.peer !== self) await ban(change.peer, change.reason);
    if (change.kind === 'pause' || change.kind === 'resume') await setPaused(change.kind === 'pause');
    await settings.keep(setting);
    if (change.kind === 'ban' && change.peer === self)
      logger.error('an operator has banned this host cluster-wide', { reason: change.reason });
    if (change.kind === 'unban') await unban(change.peer);
    if (change.kind !== 'budget' && change.kind !== 'configuredBudget') return;
    const { budget } = settings;
    const { originBytesPerSecond, originReads } = deps.configured();
    setLimits(
      budget
        ? { originBytesPerSecond: budget.bytesPerSecond, originReads: budget.reads }
        : { originBytesPerSecond, originReads },
    );
  };
  /**
   * Applies the Glance read limit from a seeder's configuration, even if it cannot be saved. The change is not audited,
   * because no operator command caused it.
   */
  const followLimit = async (setting: ClusterSetting, limit: OriginLimit): Promise<void> => {
    swarm.setSignedLimit(limit);
    await settings
      .keep(setting)
      .catch((error: unknown) => logger.warn('cannot save the limit on reads from Glance', { error }));
  };
  return {
    limits,
    setLimits,
    setPaused,
    /** Throws if the peer is this host. */
    checkPeer,
    ban,
    /** Resolves to false if the peer was not banned. */
    unban,
    /** Called by the swarm for each setting signed by a seeder. */
    async follow(setting: ClusterSetting): Promise<void> {
      if (isHostChange(setting.change)) return await followHostChange(deps, setting);
      if (setting.change.kind === 'seederBudget') return await followLimit(setting, setting.change.budget);
      const issuer = peerOfPublicKey(setting.issuer);
      // A setting issued by this host is already in the audit log, along with the operator who made it.
      if (issuer === self) return await apply(setting);
      const change = { action: 'order', who: { via: 'swarm', peer: issuer } as const, what: setting.change };
      await audit.record(change, async (note) => {
        const before = { limits: limits(), bans: banned.all.length };
        await apply(setting);
        note({ before, after: { limits: limits(), bans: banned.all.length } });
      });
    },
    /** Called by the swarm for the purges that arrive together. Each issuer's share gets one entry in the audit log. */
    async followPurges(purges: readonly ClusterSetting[]): Promise<void> {
      for (const [peer, own] of Map.groupBy(purges, ({ issuer }) => peerOfPublicKey(issuer))) {
        const what = own.length > 1 ? { kind: 'purge', count: own.length } : own[0]?.change;
        const keep = (): Promise<void> => settings.keep(...own);
        await (peer === self ? keep() : audit.record({ action: 'order', who: { via: 'swarm', peer }, what }, keep));
      }
    },
  };
}

async function followHostChange(deps: LiveControlDeps, setting: ClusterSetting): Promise<void> {
  const { self, hosts, swarm, banned, audit } = deps;
  const { change } = setting;
  const isOwnEntry = change.kind === 'host' && change.peer === self;
  const event = deps.isSeeder && !isOwnEntry && eventOfSetting(setting, hosts);
  if (event) void audit.note(event);
  hosts.keep(setting);
  if (change.kind !== 'removal') return;
  swarm.disconnect(change.peer);
  if (!banned.has(change.peer)) return;
  // The removal now keeps the host out, so the ban and its warning can be cleared.
  await hosts.save();
  await banned.remove(change.peer);
}
