import type { Limits } from '@quarry/summaries';
import { parsePeerId } from '@quarry/network';
import type { Abortable, AbortOptions, Logger } from '@quarry/runtime';
import type { HostResult } from '@quarry/summaries/orders';
import type { IssueReport, SettingChange } from '@quarry/tracker';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import type {
  AffectedImages,
  ControlSummary,
  DrainSummary,
  LimitsChange,
  SettingReport,
} from '../../common/call-types.ts';
import * as api from '../../control/control-api.ts';
import type { StateFile } from '../../common/state-file.ts';
import { limitOf, rateOf, routeOf, textOf } from '../../control/control-call.ts';
import type { CallRequest, ControlRoute, WorkOptions } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import { summaryOf } from '../../operator/operator-state.ts';
import type { BannedPeers, SavedState, SettingFile } from '../../operator/operator-state.ts';

const MAX_REASON_BYTES = 255;
const PEER_ID = /^[1-9A-HJ-NP-Za-km-z]{30,128}$/;

/** The changes that can be made either by an operator or by a cluster-wide setting. */
interface LiveChanges {
  limits(): Limits;
  setLimits(change: LimitsChange): Limits;
  setPaused(isPaused: boolean): Promise<void>;
  checkPeer(peer: string): void;
  ban(peer: string, reason: string): Promise<void>;
  unban(peer: string): Promise<boolean>;
}

interface LiveRoutesDeps {
  readonly live: LiveChanges;
  readonly state: StateFile<SavedState>;
  readonly settings: SettingFile;
  readonly banned: BannedPeers;
  readonly logger: Logger;
  readonly swarm: Pick<QuarrySwarm, 'issueSetting'>;
  readonly resultsOf: (report: IssueReport) => readonly HostResult[];
  readonly isSeeder: boolean;
  /** Returns the images that have chunks stored only on this host. */
  readonly previewDrain: (options: Abortable) => Promise<AffectedImages>;
  readonly drain: (options: Abortable) => Promise<DrainSummary>;
  /** Resolves a host specified by an operator to its peer ID. */
  readonly findPeer: (host: string, purpose: 'ban' | 'unban') => string;
}

/** Control routes for changing a running daemon. Seeders can also call them remotely. */
export function liveRoutes(deps: LiveRoutesDeps): readonly ControlRoute[] {
  const { live, swarm, state, settings, banned, drain, logger } = deps;
  const summary = (): ControlSummary => summaryOf(state.value, settings);
  const setState = async (
    change: Partial<SavedState>,
    note: WorkOptions['note'],
    message: string,
  ): Promise<ControlSummary> => {
    note?.({ before: summary() });
    await state.update((saved) => ({ ...saved, ...change }));
    note?.({ after: summary() });
    logger.info(message);
    return summary();
  };
  const issue = async (change: SettingChange, options: AbortOptions): Promise<SettingReport> => {
    if (!deps.isSeeder) throw new ControlError('CONTROL_BAD_REQUEST', '--cluster can only be used on a seeder');
    const report = await swarm.issueSetting(change, options);
    const { confirmed, unconfirmed } = report;
    return { cluster: { confirmed, unconfirmed }, hosts: deps.resultsOf(report) };
  };
  const setPaused = async (
    kind: 'pause' | 'resume',
    { args, note, signal }: CallRequest<{ isClusterWide?: unknown }>,
  ): Promise<ControlSummary & SettingReport> => {
    note?.({ before: summary() });
    const report = args.isClusterWide === true ? await issue({ kind }, { signal }) : undefined;
    if (!report) await live.setPaused(kind === 'pause');
    note?.({ after: summary() });
    return { ...summary(), ...report };
  };
  const peerOf = (args: { readonly peer?: unknown }, purpose: 'ban' | 'unban'): string => {
    const host = textOf(args, 'peer');
    return PEER_ID.test(host) ? host : deps.findPeer(host, purpose);
  };
  return [
    routeOf(api.changeLimits, async ({ args, note, signal }) => {
      const change = limitsChange(args);
      const before = live.limits();
      if (args.isClusterWide !== true) {
        const after = live.setLimits(change);
        if (Object.values(change).some((value) => value !== undefined)) note?.({ before, after });
        return after;
      }
      note?.({ before });
      const { hosts, ...report } = await issue(budgetChange(args, change, before), { signal });
      const after = { ...live.limits(), ...report };
      note?.({ after });
      return { ...after, hosts };
    }),
    routeOf(api.pause, (request) => setPaused('pause', request)),
    routeOf(api.resume, (request) => setPaused('resume', request)),
    routeOf(api.drain, async ({ note, signal }) => {
      await setState({ isDraining: true }, note, 'draining: no longer accepting new images');
      return await drain({ signal });
    }),
    routeOf(api.previewDrain, ({ signal }) => deps.previewDrain({ signal })),
    routeOf(api.continueDrain, async ({ signal }) => {
      if (!summary().isDraining) throw new ControlError('CONTROL_BAD_REQUEST', 'this host is not draining');
      return await drain({ signal });
    }),
    routeOf(api.undrain, ({ note }) =>
      setState({ isDraining: false, removedPeer: undefined }, note, 'drain canceled: accepting new images again'),
    ),
    routeOf(api.listBans, () => banned.all),
    routeOf(api.ban, async ({ args, signal }) => {
      const peer = peerOf(args, 'ban');
      const reason = reasonOf(args);
      live.checkPeer(peer);
      if (args.isClusterWide === true)
        return { peer, ...(await issue({ kind: 'ban', peer: parsePeerId(peer), reason }, { signal })) };
      await live.ban(peer, reason);
      return { peer };
    }),
    routeOf(api.unban, async ({ args, signal, note }) => {
      const peer = peerOf(args, 'unban');
      note?.({ before: banned.all.find((one) => one.peer === peer) ?? null });
      if (args.isClusterWide === true)
        return { peer, ...(await issue({ kind: 'unban', peer: parsePeerId(peer) }, { signal })) };
      return { peer, wasBanned: await live.unban(peer) };
    }),
  ];
}

function limitsChange(args: { readonly [Name in keyof LimitsChange]?: unknown }): LimitsChange {
  return {
    uploadBytesPerSecond: rateOf(args, 'uploadBytesPerSecond'),
    downloadBytesPerSecond: rateOf(args, 'downloadBytesPerSecond'),
    originBytesPerSecond: rateOf(args, 'originBytesPerSecond'),
    originReads: limitOf(args, 'originReads'),
  };
}

/**
 * Builds the setting that changes the cluster-wide limits on reads from Glance. An omitted limit keeps this host's
 * current value.
 */
function budgetChange({ isReset }: { readonly isReset?: unknown }, change: LimitsChange, now: Limits): SettingChange {
  if (change.uploadBytesPerSecond !== undefined || change.downloadBytesPerSecond !== undefined)
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      'only the limits on reads from Glance can be set cluster-wide. Set the upload and download rates on each host',
    );
  const isNamed = change.originBytesPerSecond !== undefined || change.originReads !== undefined;
  if ((isReset === true) === isNamed)
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      'specify either new cluster-wide limits (a rate or a number of reads) or a reset, but not both',
    );
  if (!isNamed) return { kind: 'configuredBudget' };
  const limitOf = (name: 'originBytesPerSecond' | 'originReads'): number =>
    (change[name] === undefined ? now[name] : change[name]) ?? Infinity;
  return { kind: 'budget', budget: { bytesPerSecond: limitOf('originBytesPerSecond'), reads: limitOf('originReads') } };
}

function reasonOf(args: { readonly reason?: unknown }): string {
  const reason = textOf(args, 'reason').toWellFormed();
  // oxlint-disable-next-line no-control-regex -- the pattern exists to reject control characters
  if (Buffer.byteLength(reason) <= MAX_REASON_BYTES && !/[\u0000-\u001f\u007f]/.test(reason)) return reason;
  throw new ControlError('CONTROL_BAD_REQUEST', `"reason" must be a single line of at most ${MAX_REASON_BYTES} bytes`);
}
