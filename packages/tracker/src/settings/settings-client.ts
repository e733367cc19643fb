import type { PeerId } from '@quarry/content';
import { SwarmError } from '@quarry/network/messages';
import { createSemaphore, unlessAborted } from '@quarry/runtime';
import type { Clock, Logger, AbortOptions } from '@quarry/runtime';
import { isLimit, isSameLimit } from '../quota/quota-messages.ts';
import type { OriginLimit } from '../quota/quota-messages.ts';
import type { TrackerClient } from '../service.ts';
import { encodeSetting, isSignedByCluster, isNewIn, signSetting, subjectOf } from './cluster-setting.ts';
import type { ClusterSetting, Issuer, SettingChange } from './cluster-setting.ts';
import { isLastMessage, messagesOf, settingsChannel, settingsOf } from './settings-messages.ts';

export interface SettingsClient {
  /**
   * Signs a change, applies it locally, and sends it to all members. Rejects if this host is not a seeder or cannot
   * apply the change.
   */
  issue(change: SettingChange, options?: AbortOptions): Promise<IssueReport>;
  /** Like `issue`, but does not wait for confirmations. */
  publish(change: SettingChange): Promise<void>;
  /** Call this when `ownLimit` has changed. */
  signLimit(): void;
}

export interface SettingsClientDeps {
  /** The cluster's public key. */
  readonly cluster: Uint8Array;
  /** Undefined on a node. */
  readonly issuer: Issuer | undefined;
  /** The limit that a seeder signs for all hosts. See `isLimitToSign`. */
  readonly ownLimit: () => OriginLimit;
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * Settings saved by previous runs. The client uploads any that the tracker is missing, but does not apply them again.
   */
  readonly saved: readonly ClusterSetting[];
  /**
   * Saves and applies a setting. Calls are serialized. If a call rejects, it is retried after the next connection to a
   * tracker.
   */
  readonly onSetting: (setting: ClusterSetting) => Promise<void>;
  /** Like `onSetting`, for the purges of other hosts. A new host receives thousands of them, so they come in batches. */
  readonly onPurges: (settings: readonly ClusterSetting[]) => Promise<void>;
}

export interface IssueReport {
  readonly setting: ClusterSetting;
  /** The members that confirmed the setting, according to the tracker. */
  readonly confirmed: readonly PeerId[];
  /** The members that could not apply the setting or did not respond in time. */
  readonly unconfirmed: readonly PeerId[];
}

type ConfirmListener = (peer: PeerId, setting: ClusterSetting) => void;

const CONFIRM_TIMEOUT_MS = 3000;

export function createSettingsClient(client: TrackerClient, deps: SettingsClientDeps): SettingsClient {
  const { issuer, clock, logger } = deps;
  const followed = new Map<string, ClusterSetting>();
  for (const setting of deps.saved) if (isNewIn(followed, setting)) followed.set(subjectOf(setting), setting);
  /**
   * Settings received from the current tracker. Set to undefined after the tracker sends a forged setting, so that its
   * further settings are ignored instead of verified.
   */
  let received: Map<string, ClusterSetting> | undefined;
  /**
   * A new tracker's settings for the subjects that this host knows. Set to undefined once the tracker's initial table
   * has fully arrived.
   */
  let firstTable: Map<string, ClusterSetting> | undefined;
  const confirmListeners = new Set<ConfirmListener>();
  const lock = createSemaphore(1);
  /** Applies a setting and resolves to whether it was new. The caller must hold the lock. */
  const follow = async (setting: ClusterSetting): Promise<boolean> => {
    if (!isNewIn(followed, setting)) return false;
    await deps.onSetting(setting);
    followed.set(subjectOf(setting), setting);
    return true;
  };
  const sign = (change: SettingChange, atMs = Math.floor(clock.wallMs())): Promise<ClusterSetting> => {
    if (!issuer) throw new SwarmError('SWARM_REFUSED', 'only a seeder can change cluster-wide settings');
    const afterMs = followed.get(subjectOf({ change }))?.issuedAtMs ?? 0;
    return signSetting(change, Math.max(atMs, afterMs + 1), issuer);
  };
  const signLimit = (): void => {
    if (!issuer) return;
    const signIfChanged = async (): Promise<void> => {
      const budget = deps.ownLimit();
      if (!isLimitToSign(budget, followed, { issuer, isTracker: client.current()?.peer === client.self })) return;
      // Sign "no limit" with the earliest timestamp, so that it does not override a limit that this seeder has not
      // received yet.
      const setting = await sign({ kind: 'seederBudget', budget }, isLimit(budget) ? undefined : 0);
      if (hasSameLimit(setting, followed.get(subjectOf(setting)))) return;
      if (await follow(setting)) send({ kind: 'known', settings: [encodeSetting(setting)] });
    };
    lock
      .run(signIfChanged)
      .catch((error: unknown) => logger.error('cannot send the Glance read limit to other hosts', { error }));
  };
  const receivePurge = createPurgeBatches(deps, followed, lock);
  const receive = (setting: ClusterSetting, needsConfirmation: boolean): void => {
    if (!received || !isNewIn(received, setting) || !isNewIn(followed, setting)) return;
    if (!isSignedByCluster(setting, deps.cluster)) {
      received = undefined;
      return logger.warn('received a forged cluster setting from the tracker', { tracker: client.current()?.peer });
    }
    received.set(subjectOf(setting), setting);
    const confirm = (): void => {
      if (needsConfirmation) send({ kind: 'confirmed', settings: [encodeSetting(setting)] });
    };
    if (setting.change.kind === 'purge') return receivePurge(setting, confirm);
    const accept = async (): Promise<void> => {
      if (!(await follow(setting))) return;
      confirm();
      if (setting.change.kind === 'seederBudget') signLimit();
    };
    lock
      .run(accept)
      .catch((error: unknown) =>
        logger.error('cannot apply a cluster setting', { subject: subjectOf(setting), error }),
      );
  };
  /**
   * Sends the settings that the tracker is missing. Waits for pending saves first, so that settings from a previous
   * tracker are included.
   */
  const sendMissing = (table: ReadonlyMap<string, ClusterSetting>): void =>
    void lock.run(async () => {
      const missing = [...followed.values()].filter((setting) => isNewIn(table, setting));
      if (missing.length > 0) for (const message of messagesOf(missing.map(encodeSetting))) send(message);
    });
  const signAndFollow = (change: SettingChange): Promise<ClusterSetting> =>
    lock.run(async () => {
      const setting = await sign(change);
      if (await follow(setting)) return setting;
      throw new SwarmError('SWARM_REFUSED', 'the cluster has reached the maximum number of settings');
    });
  const send = client.open(settingsChannel, {
    onConnect() {
      received = new Map();
      firstTable = new Map();
      signLimit();
    },
    onNotice(notice) {
      for (const setting of settingsOf(notice)) {
        if (followed.has(subjectOf(setting))) firstTable?.set(subjectOf(setting), setting);
        if (notice.kind !== 'confirmed') receive(setting, notice.kind === 'issued');
        else if (notice.peer) for (const listener of confirmListeners) listener(notice.peer, setting);
      }
      if (!firstTable || !isLastMessage(notice)) return;
      sendMissing(new Map([...firstTable, ...(received ?? [])]));
      firstTable = undefined;
    },
  });
  return {
    signLimit,
    publish: async (change) => send({ kind: 'known', settings: [encodeSetting(await signAndFollow(change))] }),
    async issue(change, { signal } = {}) {
      signal?.throwIfAborted();
      // A banned peer is disconnected before it can confirm.
      const peers = [...client.members().keys()].filter((peer) => change.kind !== 'ban' || peer !== change.peer);
      const setting = await signAndFollow(change);
      const confirming = awaitConfirmations(confirmListeners, { setting, peers }, { clock, signal });
      send({ kind: 'issued', settings: [encodeSetting(setting)] });
      return await confirming;
    },
  };
}

/** Returns a function that queues a purge. All purges that are queued when the lock becomes free are applied together. */
function createPurgeBatches(
  { onPurges, logger }: SettingsClientDeps,
  followed: Map<string, ClusterSetting>,
  lock: ReturnType<typeof createSemaphore>,
): (setting: ClusterSetting, onApplied: () => void) => void {
  const queued: { readonly setting: ClusterSetting; readonly onApplied: () => void }[] = [];
  const apply = async (): Promise<void> => {
    await Promise.resolve(); // lets the rest of the message join the batch
    const batch = queued.splice(0).filter(({ setting }) => isNewIn(followed, setting));
    if (batch.length > 0) await onPurges(batch.map(({ setting }) => setting));
    for (const { setting, onApplied } of batch) {
      if (isNewIn(followed, setting)) followed.set(subjectOf(setting), setting);
      onApplied();
    }
  };
  return (setting, onApplied) => {
    if (queued.push({ setting, onApplied }) > 1) return;
    lock
      .run(apply)
      .catch((error: unknown) => logger.error('cannot apply a cluster setting', { subject: 'purge', error }));
  };
}

async function awaitConfirmations(
  listeners: Set<ConfirmListener>,
  { setting, peers }: { readonly setting: ClusterSetting; readonly peers: readonly PeerId[] },
  { clock, signal }: AbortOptions & { readonly clock: Clock },
): Promise<IssueReport> {
  const missing = new Set(peers);
  const done = Promise.withResolvers<void>();
  const onConfirm: ConfirmListener = (peer, { signature }) => {
    if (Buffer.compare(signature, setting.signature) === 0) missing.delete(peer);
    if (missing.size === 0) done.resolve();
  };
  listeners.add(onConfirm);
  const cancelTimer = clock.after(CONFIRM_TIMEOUT_MS, done.resolve);
  try {
    if (missing.size > 0) await unlessAborted(done.promise, { signal });
  } finally {
    cancelTimer();
    listeners.delete(onConfirm);
  }
  return { setting, confirmed: peers.filter((peer) => !missing.has(peer)), unconfirmed: [...missing] };
}

/**
 * Whether this seeder should sign its own limit for the cluster. A seeder can always update a limit that it signed
 * itself. The seeder acting as the tracker also replaces another seeder's limit, but only if it has a limit of its own,
 * because a new or restored seeder must not lift the limit. A budget set by an operator counts as every seeder's own
 * limit.
 */
function isLimitToSign(
  own: OriginLimit,
  followed: ReadonlyMap<string, ClusterSetting>,
  { issuer, isTracker }: { readonly issuer: Issuer; readonly isTracker: boolean },
): boolean {
  const signed = followed.get('seederBudget');
  if (signed && Buffer.compare(signed.issuer, issuer.publicKey) === 0) return true;
  return isTracker && (!signed || isLimit(own) || followed.get('budget')?.change.kind === 'budget');
}

/** Compares the limits after encoding, because encoding rounds them. */
function hasSameLimit({ change }: ClusterSetting, other: ClusterSetting | undefined): boolean {
  return 'budget' in change && !!other && 'budget' in other.change && isSameLimit(change.budget, other.change.budget);
}
