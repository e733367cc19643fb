import { join } from 'node:path';
import type { PeerId } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { isNewIn, subjectOf } from '@quarry/tracker';
import type { ClusterSetting, OriginLimit } from '@quarry/tracker';
import * as v from 'valibot';
import { finiteOrNull, limitsOf } from '../common/call-types.ts';
import type { BannedPeer, ControlSummary } from '../common/call-types.ts';
import { openListFile, openStateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';
import { createAuditLog } from '../control/audit-log.ts';
import { openHostFile } from './host-file.ts';
import { openSignedFile } from './signed-file.ts';

/** Operator changes that persist across restarts, and the audit log that records them. */
export type OperatorState = Awaited<ReturnType<typeof openOperatorState>>;

export async function openOperatorState(
  deps: {
    readonly config: Config;
    /** The cluster's public key. */
    readonly cluster: Uint8Array;
    readonly self: { readonly peer: PeerId };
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
    schema: v.looseObject({ isPaused: v.boolean(), isDraining: v.boolean(), removedPeer: v.optional(v.string()) }),
    loss: 'this host is now neither paused nor draining',
    warnings,
  });
  const settings = await openSettingFile(dataDirectory, deps.cluster, warnings);
  const hosts = await openHostFile(dataDirectory, deps, lifecycle);
  for (const { change } of settings.all)
    if (change.kind === 'ban' && change.peer !== deps.self.peer && !hosts.removed.has(change.peer))
      banned.add(change.peer, change.reason);
  const { budget } = settings;
  let configured = config.limits;
  if (state.value.isPaused || state.value.isDraining || budget)
    logger.warn('earlier operator changes (pause, drain or limits) are still in effect', {
      ...state.value,
      clusterBudget: budget,
    });
  return {
    banned,
    hosts,
    /** Whether the peer has been banned or removed cluster-wide. */
    isExpelled: (peer: string): boolean => hosts.removed.has(peer) || settings.isBanned(peer as PeerId),
    audit,
    state,
    settings,
    /** The configured limits, overridden by the cluster-wide budget if an operator has set one. */
    get limits(): Config['limits'] {
      if (!settings.budget) return configured;
      const { bytesPerSecond, reads } = settings.budget;
      return { ...configured, originBytesPerSecond: bytesPerSecond ?? Infinity, originReads: reads ?? Infinity };
    },
    configured: () => limitsOf(configured),
    /** Replaces the configured limits. The caller is responsible for applying them. */
    configure: (limits: Config['limits']): void => void (configured = limits),
    summary: (): ControlSummary => summaryOf(state.value, settings),
  };
}

/** State that persists across restarts. */
export interface SavedState {
  readonly isPaused: boolean;
  readonly isDraining: boolean;
  /** If the host is draining because of `quarry hosts remove`, its peer ID at the time of that command. */
  readonly removedPeer?: string | undefined;
}

export function summaryOf({ isPaused, isDraining }: SavedState, { budget }: SettingFile): ControlSummary {
  return { isPaused, isDraining, clusterBudget: budget ?? null };
}

export type BannedPeers = Awaited<ReturnType<typeof loadBannedPeers>>;

/**
 * Loads the peers that were banned by an operator or for sending corrupt data. Bans persist across restarts. The file
 * is JSON, so that an operator can read it, and can remove a peer from it while the daemon is stopped.
 * @throws DaemonError DAEMON_DIRECTORY_UNUSABLE
 */
async function loadBannedPeers(
  path: string,
  deps: { readonly clock: Clock; readonly logger: Logger; readonly warnings: Warnings },
) {
  const file = await openListFile<BannedPeer>(path, {
    // An operator may have added a peer by hand, without a timestamp.
    entry: v.looseObject({ peer: v.string(), reason: v.string(), sinceMs: v.fallback(v.number(), 0) }),
    loss: 'no hosts are banned now. Quarry automatically bans hosts again if they send corrupt data. To restore other bans, run "quarry ban" again',
    warnings: deps.warnings,
  });
  const all = [...file.saved];
  let lastWrite: Promise<void> = Promise.resolve();
  const save = (): Promise<void> => (lastWrite = file.write(() => all));
  return {
    all: all as readonly BannedPeer[],
    has: (peer: string): boolean => all.some((banned) => banned.peer === peer),
    add(peer: string, reason: string, host?: string): void {
      if (all.some((banned) => banned.peer === peer)) return;
      all.push({ peer, reason, host, sinceMs: Math.floor(deps.clock.wallMs()) });
      save().catch((error: unknown) => deps.logger.error('cannot save the list of banned hosts', { path, error }));
    },
    /** Lifts a ban. Resolves, once the file is written, to whether the peer was banned. Rejects if the write fails. */
    async remove(peer: string): Promise<boolean> {
      const at = all.findIndex((banned) => banned.peer === peer);
      if (at < 0) return false;
      all.splice(at, 1);
      await save();
      return true;
    },
    /** Rejects if the last change could not be written. */
    saved: (): Promise<void> => lastWrite,
    /** Resolves when the last write has finished, even if it failed. */
    settled: (): Promise<void> => lastWrite.catch(() => {}), // `saved` reports the error
  };
}

export type SettingFile = Awaited<ReturnType<typeof openSettingFile>>;

/**
 * Persists the signed cluster settings, so that this host still applies and propagates them after a restart. Settings
 * from a different cluster are ignored.
 */
async function openSettingFile(directory: string, cluster: Uint8Array, warnings: Warnings) {
  const loss = 'this host uses its local configuration until the tracker resends the cluster settings';
  const open = (name: string) => openSignedFile(join(directory, name), { cluster, loss, warnings });
  const first = await open('orders.json');
  const second = await open('orders-2.json');
  // The split is part of the stored format: after a rollback, a setting in the other file would be lost at the next write.
  const fileOf = ({ change }: ClusterSetting) => (['pause', 'resume', 'purge'].includes(change.kind) ? second : first);
  const all = new Map([...first.saved, ...second.saved].map((one) => [subjectOf(one), one]));
  const saving = createSemaphore(1);
  const purges = new Map<string, number>();
  const purgeListeners: (() => void)[] = [];
  const notePurge = ({ change, issuedAtMs }: ClusterSetting): void => {
    if (change.kind === 'purge') purges.set(change.target, issuedAtMs);
  };
  all.forEach(notePurge);
  return {
    /** The time of the latest purge of each target. */
    purges: purges as ReadonlyMap<string, number>,
    /** The listener is called after new purges have been saved, and must not throw. */
    onPurge: (listener: () => void): void => void purgeListeners.push(listener),
    get all(): readonly ClusterSetting[] {
      return [...all.values()];
    },
    /** The cluster-wide budget, or undefined if each host uses its configured one. A null field means no limit. */
    get budget(): NonNullable<ControlSummary['clusterBudget']> | undefined {
      const change = [...all.values()].find((setting) => setting.change.kind === 'budget')?.change;
      if (change?.kind !== 'budget') return undefined;
      return { bytesPerSecond: finiteOrNull(change.budget.bytesPerSecond), reads: finiteOrNull(change.budget.reads) };
    },
    /** The limit most recently signed by a seeder. Undefined if this host has never reached a seeder. */
    get seederBudget(): OriginLimit | undefined {
      const change = [...all.values()].find((setting) => setting.change.kind === 'seederBudget')?.change;
      return change?.kind === 'seederBudget' ? change.budget : undefined;
    },
    isBanned: (peer: PeerId): boolean => all.get(subjectOf({ change: { kind: 'unban', peer } }))?.change.kind === 'ban',
    /** Saves settings, replacing any earlier ones on the same subjects. */
    keep: (...settings: readonly ClusterSetting[]): Promise<void> =>
      saving.run(async () => {
        const next = new Map(all);
        for (const setting of settings) if (isNewIn(next, setting)) next.set(subjectOf(setting), setting);
        const added = [...next].flatMap(([subject, setting]) => (all.get(subject) === setting ? [] : setting));
        for (const file of new Set(added.map(fileOf)))
          await file.write(() => next.values().filter((one) => fileOf(one) === file));
        for (const setting of added) all.set(subjectOf(setting), setting);
        added.forEach(notePurge);
        if (added.some(({ change }) => change.kind === 'purge')) for (const listener of purgeListeners) listener();
      }),
  };
}
