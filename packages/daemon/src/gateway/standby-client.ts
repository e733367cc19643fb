/** The node's side of `common/standby-protocol.ts`. It starts the node's listener once the standby has handed over. */
import { createSemaphore, messageOf, type Clock, type Logger } from '@quarry/runtime';
import { connectToStandby, type StandbyConnection } from '../common/standby-connection.ts';
import { HEARTBEAT_MS, SILENCE_MS } from '../common/standby-protocol.ts';
import type { NodeState, PassthroughSettings, StandbyStatus } from '../common/standby-protocol.ts';
import { PASSTHROUGH_TOPIC, type Warnings } from '../common/warnings.ts';
import { grantBytes, type ClusterLimit } from './grant-bytes.ts';
import { probeGlance } from './probe-glance.ts';

interface StandbyClientDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly warnings: Pick<Warnings, 'set'>;
  /** Makes the gateway start listening for Nova's requests. See `createNovaListener`. */
  readonly listen: () => Promise<void>;
  /** See `Gateway.setShared`. */
  readonly setShared: (isShared: boolean) => void;
}

export interface StandbyClient extends Disposable {
  /**
   * Signals that the node has started, and resolves after its first attempt to take over Nova's connections.
   * `findShare` returns this host's share of the Glance read limit in bytes per second.
   */
  begin(findShare: () => number, limit: ClusterLimit): Promise<void>;
  /** Lets the standby take over. Dispose of the client only after the node's last connection has closed. */
  leave(): void;
}

const PASSTHROUGH = "this host is in passthrough mode and only forwards Nova's requests to Glance";
const UNSTABLE =
  'the node has crashed repeatedly and must stay up for a minute before it serves Nova. Check "journalctl -u quarry-node"';
const NO_STANDBY =
  'the standby is not responding, so Nova depends on this node. Run "systemctl restart quarry-standby"';

export function startStandbyClient(deps: StandbyClientDeps, settings: PassthroughSettings): StandbyClient {
  const { clock, warnings } = deps;
  const left = new AbortController();
  const steps = createSemaphore(1);
  let state: NodeState = 'starting';
  let connection: StandbyConnection | undefined;
  let respondedAtMs = clock.now();
  let findShare: (() => number) | undefined;
  let limit: ClusterLimit | undefined;
  let granting: Promise<unknown> | undefined;
  /** Whether the settings have been verified and can replace the standby's saved settings. */
  let areSettingsVerified = false;

  const isStandbyDown = (): boolean => clock.now() - respondedAtMs >= SILENCE_MS;
  const send = async (): Promise<StandbyStatus | undefined> => {
    connection ??= connectToStandby(clock);
    const share = findShare?.();
    const bytesPerSecond = share === Infinity ? null : share;
    const status = await connection.send({
      state,
      settings: areSettingsVerified ? settings : undefined,
      bytesPerSecond,
    });
    if (status) respondedAtMs = clock.now();
    else disconnect();
    if (status?.wantsGrants && limit) granting ??= grantBytes(deps, limit, left).then(() => (granting = undefined));
    deps.setShared(status ? !status.isIdle : !isStandbyDown());
    warnings.set('standby', isStandbyDown() ? NO_STANDBY : undefined);
    return status;
  };
  const disconnect = (): void => {
    connection?.[Symbol.dispose]();
    connection = undefined;
  };
  /**
   * Verifies the settings before they replace the standby's. A mistyped Glance URL passes validation, so a new address
   * is accepted only if Glance responds there.
   */
  const checkSettings = async (last: PassthroughSettings | undefined): Promise<void> => {
    const isNew = last !== undefined && (last.glance !== settings.glance || last.caFile !== settings.caFile);
    const problem = isNew ? await probeGlance(clock, settings, left) : undefined;
    if (problem !== undefined)
      throw new Error(`${problem}, so ${last?.glance} remains in use. Correct gateway.glance or origin.caFile`);
    areSettingsVerified = true;
  };
  /** Advances the handover by one step. Rejects with the reason why the node is not serving Nova. */
  const advance = async (): Promise<void> => {
    let status = await send();
    // Settings are normally sent only once the node has started. If the standby has none at all, send them right away,
    // even though startup may still fail.
    if (status && !areSettingsVerified && (findShare || !status.settings)) {
      await checkSettings(status.settings);
      status = await send();
    }
    if (state === 'starting' && findShare) {
      // After a boot, the standby may start later than the node. Wait for it, because the new settings must be checked
      // against its last known good ones.
      if (!areSettingsVerified && !isStandbyDown()) return;
      state = 'ready';
      status &&= await send();
    }
    if (status?.reason === 'unstable') throw new Error(UNSTABLE);
    if (state === 'ready') state = 'serving';
    if (state !== 'serving') return;
    await deps.listen().then(
      () => warnings.set('listen', undefined),
      (error: unknown) => warnings.set('listen', messageOf(error)),
    );
  };
  const step = (): Promise<void> =>
    steps.run(advance).then(
      () => warnings.set(PASSTHROUGH_TOPIC, undefined),
      (error: unknown) => warnings.set(PASSTHROUGH_TOPIC, `${PASSTHROUGH}: ${messageOf(error)}`),
    );
  const run = async (): Promise<void> => {
    for (;;) {
      await step();
      await clock.sleep(HEARTBEAT_MS, left);
    }
  };
  run().catch(disconnect); // the sleep rejects when the client is disposed of
  return {
    begin(share, clusterLimit) {
      limit = clusterLimit;
      findShare = share;
      return step();
    },
    leave() {
      state = 'stopping';
      void send();
    },
    [Symbol.dispose]: () => left.abort(),
  };
}
