import { join } from 'node:path';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { decodeSetting, encodeSetting, subjectOf } from '@quarry/tracker';
import type { ClusterSetting } from '@quarry/tracker';
import * as v from 'valibot';
import { finiteOrNull, limitsOf } from '../common/call-types.ts';
import type { BannedPeer, ControlSummary } from '../common/call-types.ts';
import { openStateFile } from '../common/state-file.ts';
import type { Warnings } from '../common/warnings.ts';
import type { Config } from '../config/config.ts';
import { createAuditLog } from '../control/audit-log.ts';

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
    schema: v.looseObject({
      isPaused: v.boolean(),
      isDraining: v.boolean(),
      admitted: v.nullish(v.array(v.string()), () => undefined),
    }),
    loss: 'this host is now neither paused nor drained, and accepts every host with the cluster key',
    warnings,
  });
  const settings = await openSettingFile(dataDirectory, warnings);
  const { budget } = settings;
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
    settings,
    /** Shut while reads from the origin are paused. */
    /** The configured limits, or the budget that an operator set for the whole cluster. */
    get limits(): Config['limits'] {
      if (!settings.budget) return configured;
      const { bytesPerSecond, reads } = settings.budget;
      return { ...configured, originBytesPerSecond: bytesPerSecond ?? Infinity, originReads: reads ?? Infinity };
    },
    configured: () => limitsOf(configured),
    /** Replaces the configured limits. The caller applies them. */
    configure: (limits: Config['limits']): void => void (configured = limits),
    summary: (): ControlSummary => summaryOf(state.value, settings),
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

/** Saved over restarts. */
export interface SavedState {
  readonly isPaused: boolean;
  readonly isDraining: boolean;
  /** Peer ids of the hosts that may connect while the cluster is locked. Undefined: it is not. */
  readonly admitted?: readonly string[] | undefined;
}

export function summaryOf({ isPaused, isDraining, admitted }: SavedState, { budget }: SettingFile): ControlSummary {
  return { isPaused, isDraining, isLocked: admitted !== undefined, clusterBudget: budget ?? null };
}

export type BannedPeers = Awaited<ReturnType<typeof loadBannedPeers>>;

/**
 * Peers that sent a wrong byte. They stay banned after a restart. The file is JSON, so that an operator can read it,
 * and can remove a peer while the daemon is stopped.
 * @throws DaemonError DAEMON_DIRECTORY_UNUSABLE
 */
async function loadBannedPeers(
  path: string,
  deps: { readonly clock: Clock; readonly logger: Logger; readonly warnings: Warnings },
) {
  const file = await openStateFile<readonly BannedPeer[]>(path, {
    absent: [],
    // An operator may have added a peer by hand, without a time.
    schema: v.array(v.looseObject({ peer: v.string(), reason: v.string(), sinceMs: v.fallback(v.number(), 0) })),
    loss: 'no host is banned now. Quarry bans hosts that send wrong data again by itself. For the others, run "quarry ban" again',
    warnings: deps.warnings,
  });
  const all = [...file.value];
  let lastWrite: Promise<void> = Promise.resolve();
  const save = (): Promise<void> => (lastWrite = file.update(() => [...all]));
  return {
    all: all as readonly BannedPeer[],
    has: (peer: string): boolean => all.some((banned) => banned.peer === peer),
    add(peer: string, reason: string, host?: string): void {
      if (all.some((banned) => banned.peer === peer)) return;
      all.push({ peer, reason, host, sinceMs: Math.floor(deps.clock.wallMs()) });
      save().catch((error: unknown) => deps.logger.error('cannot save the list of banned hosts', { path, error }));
    },
    /** Resolves when the file is written, to whether the peer was banned. Rejects if the file cannot be written. */
    async remove(peer: string): Promise<boolean> {
      const at = all.findIndex((banned) => banned.peer === peer);
      if (at < 0) return false;
      all.splice(at, 1);
      await save();
      return true;
    },
    /** Rejects if the last change could not be written. */
    saved: (): Promise<void> => lastWrite,
    /** Resolves when the last write has ended, also if it failed. */
    settled: (): Promise<void> => lastWrite.catch(() => {}), // `saved` reports the error
  };
}

export type SettingFile = Awaited<ReturnType<typeof openSettingFile>>;

/** Saves the signed cluster settings, so that after a restart this host still follows them and passes them on. */
async function openSettingFile(directory: string, warnings: Warnings) {
  const isSetting = v.check((signed: string) => readSetting(signed) !== undefined, 'a signed setting');
  const loss = 'this host uses its configuration until the tracker sends it the settings of the cluster again';
  const options = { absent: [], schema: v.array(v.pipe(v.string(), isSetting)), loss, warnings };
  const file = await openStateFile<readonly string[]>(join(directory, 'orders.json'), options);
  const all = new Map(file.value.flatMap((signed) => readSetting(signed) ?? []).map((one) => [subjectOf(one), one]));
  return {
    get all(): readonly ClusterSetting[] {
      return [...all.values()];
    },
    /** The budget of the cluster. Undefined: each host uses the one of its configuration. Null stands for no limit. */
    get budget(): NonNullable<ControlSummary['clusterBudget']> | undefined {
      const change = [...all.values()].find((setting) => setting.change.kind === 'budget')?.change;
      if (change?.kind !== 'budget') return undefined;
      return { bytesPerSecond: finiteOrNull(change.budget.bytesPerSecond), reads: finiteOrNull(change.budget.reads) };
    },
    /** Replaces the earlier setting on the same subject. */
    async keep(setting: ClusterSetting): Promise<void> {
      const next = new Map(all).set(subjectOf(setting), setting);
      await file.update(() => [...next.values()].map((one) => Buffer.from(encodeSetting(one)).toString('base64')));
      all.set(subjectOf(setting), setting);
    },
  };
}

/** Returns undefined for text that is not a signed setting in base64. */
function readSetting(signed: string): ClusterSetting | undefined {
  try {
    return decodeSetting(Buffer.from(signed, 'base64'));
  } catch {
    return undefined; // the file is damaged, or a later version has written it
  }
}
