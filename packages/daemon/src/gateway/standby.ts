/**
 * `quarry standby` accepts Nova's connections while the node does not, and forwards the requests to Glance. The two
 * processes take turns listening on the same socket, so no data passes through the standby while the node is healthy.
 */
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { createLifecycle, createSemaphore, messageOf, type Clock, type Logger } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import { standbyPaths } from '../common/standby-connection.ts';
import { grantSchema, HEARTBEAT_MS, heartbeatSchema } from '../common/standby-protocol.ts';
import type { PassthroughReason, StandbyStatus } from '../common/standby-protocol.ts';
import { createWarnings, type Warnings } from '../common/warnings.ts';
import { removeStaleSocket } from '../control/sockets.ts';
import { afterDisconnect, afterHeartbeat, decidePassthrough, type NodeHistory } from './decide-passthrough.ts';
import { openLastGood, type LastGood } from './last-good.ts';
import type { PassthroughGateway } from './passthrough-gateway.ts';
import { createStandbyLimit, type StandbyLimit } from './standby-limit.ts';

interface StandbyDeps {
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface Standby {
  /** Whether this process can exit now without interrupting a request from Nova. */
  isIdle(): boolean;
  /** Waits for in-flight requests to finish. */
  close(): Promise<void>;
}

/** @throws ControlError CONTROL_BAD_SOCKET if another standby is running */
export async function startStandby(deps: StandbyDeps): Promise<Standby> {
  const { clock, logger } = deps;
  const lifecycle = createLifecycle();
  const lastGood = await openLastGood(logger, lifecycle);
  const limit = createStandbyLimit(clock);
  const gateways = createGateways(deps, lastGood, limit, createWarnings(deps));
  const changing = createSemaphore(1);
  const clients = new Set<Socket>();
  let history: NodeHistory = {};
  let nodeSocket: Socket | undefined;
  let grantSocket: Socket | undefined;

  const describe = (): StandbyStatus => ({
    reason: decidePassthrough(history, clock.now()),
    isIdle: gateways.isIdle(),
    wantsGrants: limit.wantsGrants(),
    problem: gateways.findProblem(),
    settings: lastGood.current().settings,
  });
  const reconcile = (): Promise<StandbyStatus> =>
    changing.run(async () => {
      const status = describe();
      if (status.reason === 'absent' || status.reason === 'frozen') limit.endGrants();
      if (!lifecycle.signal.aborted) await gateways.follow(status.reason);
      return { ...status, isIdle: gateways.isIdle() };
    });
  const serve = async (client: Socket): Promise<void> => {
    for await (const line of createInterface(client)) {
      const heartbeat = tryJson(heartbeatSchema, line);
      if (heartbeat) {
        nodeSocket = client;
        history = afterHeartbeat(history, heartbeat.state, clock.now());
        lastGood.update(heartbeat);
      }
      const grant = tryJson(grantSchema, line);
      if (grant) {
        grantSocket = client;
        await limit.grant(grant.grantedBytes);
      }
      client.write(`${JSON.stringify(heartbeat ? await reconcile() : describe())}\n`);
    }
  };
  const onEnd = (client: Socket): void => {
    clients.delete(client);
    if (client === grantSocket) limit.endGrants();
    if (client !== nodeSocket) return;
    history = afterDisconnect(history, clock.now());
    void reconcile();
  };
  const server = createServer((client) => {
    clients.add(client);
    client.on('error', () => {}); // a broken connection is handled like a closed one
    const end = (): void => onEnd(client);
    serve(client).then(end, end);
  });
  const { socket } = standbyPaths();
  await removeStaleSocket(socket);
  await once(server.listen(socket), 'listening');
  lifecycle.onClose('the standby socket', () => {
    server.close();
    for (const client of clients) client.destroy();
  });
  lifecycle.onClose('the gateways', () => reconcile().then(gateways.close));

  const tick = (): void => {
    lastGood.refreshCaCertificates();
    void reconcile();
    cancelTick = clock.after(HEARTBEAT_MS, tick);
  };
  // Delay the first tick, to give a node that is already running time to connect.
  let cancelTick = clock.after(2 * HEARTBEAT_MS, tick);
  lifecycle.onClose('the timer', () => cancelTick());
  return { isIdle: gateways.isIdle, close: () => lifecycle.close() };
}

/**
 * Manages the standby's gateways. Each node outage gets a new gateway with the current settings, and an earlier gateway
 * stays open until its transfers finish.
 */
function createGateways(deps: StandbyDeps, lastGood: LastGood, limit: StandbyLimit, warnings: Warnings) {
  const { logger } = deps;
  const leaving = new Map<PassthroughGateway, Promise<unknown>>();
  let current: PassthroughGateway | undefined;

  const takeOver = async (reason: PassthroughReason): Promise<void> => {
    if (!current) {
      const { settings, bytesPerSecond } = lastGood.current();
      if (!settings) throw new Error('no node has been started with gateway.glance set on this host yet');
      const { createPassthroughGateway } = await import('./passthrough-gateway.ts');
      limit.setShare(bytesPerSecond ?? Infinity);
      current = createPassthroughGateway(deps, { ...settings, caFile: lastGood.findCaCertificates() }, limit.limit);
      logger.warn("the standby has taken over from the node and is forwarding Nova's requests to Glance", {
        reason,
        glance: settings.glance,
      });
    }
    current.setShared(reason === 'stopping' || reason === 'frozen' || leaving.size > 0);
    await current.listen();
  };
  const leave = (hasSuccessor: boolean): void => {
    const gateway = current;
    if (!gateway) return;
    current = undefined;
    if (hasSuccessor) logger.info("the node is serving Nova's requests again");
    const closed = gateway.close({ graceMs: Infinity, hasSuccessor }).then(() => leaving.delete(gateway));
    leaving.set(gateway, closed);
  };
  return {
    /** Listens for as long as `reason` is set. Never rejects, and retries a failure on the next call. */
    async follow(reason: PassthroughReason | undefined): Promise<void> {
      try {
        if (reason === undefined) leave(true);
        else await takeOver(reason);
        warnings.set('gateway', undefined);
      } catch (error) {
        warnings.set('gateway', `the standby cannot serve Nova: ${messageOf(error)}`);
      }
    },
    findProblem: () => warnings.find('gateway'),
    isIdle: (): boolean => !current && leaving.size === 0,
    close: async (): Promise<void> => {
      leave(false);
      await Promise.all(leaving.values());
    },
  };
}
