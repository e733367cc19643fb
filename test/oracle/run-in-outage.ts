// Runs a Nova call while the host's node daemon is down. The call must have the same result as with stock Nova.
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { until, type Seeder } from '@quarry/rig';
import { systemClock, type Abortable } from '@quarry/runtime';
import { ban, showStatus, unban } from '@quarry/daemon';
import type { Outage } from './model.ts';
import { runWithFault, type Attempt, type Outcome } from './run-with-fault.ts';
import type { Host } from './start-hosts.ts';
import type { Site } from './world.ts';

interface Context extends Abortable {
  readonly host: Host;
  readonly seeder: Seeder;
  /** Starts the Nova call. Resolves, and aborts the signal, when the outage is allowed to end. */
  readonly act: () => Promise<void>;
}

/** Shorter than the systemd watchdog timeout, but longer than the standby waits for a frozen node. */
const WATCHDOG_MS = 12_000;
/** Reads of an incomplete lazy file block until the node is back, so on such a host the outage ends after this long. */
const LAZY_WAIT_MS = 30_000;

/**
 * Runs a Nova call during an outage. In the result, `faultFired` means that the call was refused because of a stale
 * disk and can be retried, and `hasWaited` means that the call outlasted the outage.
 */
export async function runInOutage(
  site: Site,
  attempt: Attempt,
  outage: Outage,
): Promise<Outcome & { readonly hasWaited: boolean }> {
  const { host } = attempt;
  const { seeder } = site;
  if (!seeder) throw new Error('cannot simulate a node outage without Quarry');
  const ended = new AbortController();
  const outcome = Promise.withResolvers<Outcome>();
  let hasWaited = false;
  const act = async (): Promise<void> => {
    const bases = await readdir(join(host.instancesPath, '_base'), { withFileTypes: true });
    const waitMs = bases.some((base) => base.isSymbolicLink()) ? LAZY_WAIT_MS : Infinity;
    outcome.resolve(runWithFault(site, attempt));
    const isLate = systemClock.sleep(waitMs, ended).then(() => true);
    hasWaited = await Promise.race([outcome.promise.then(() => false), isLate]).finally(() => ended.abort());
  };
  await outages[outage]({ host, seeder, act, signal: ended.signal });
  await host.start();
  const { error } = await outcome.promise;
  await host.settle();
  return { error, hasWaited, faultFired: error?.includes('a failed unshelve left a stale disk') === true };
}

const outages: Record<Outage, (context: Context) => Promise<unknown>> = {
  async stopped({ host, act }) {
    await host.stopDaemon();
    await act();
  },
  /**
   * Uses an unreachable Glance URL. Other invalid settings make the daemon exit immediately, which `stopped` covers.
   */
  async 'bad-settings'({ host, act }) {
    await host.stopDaemon();
    await host.start(['--glance', 'http://127.0.0.1:1']);
    await act();
    await host.stopDaemon();
  },
  async 'cannot-start'({ host, act, signal }) {
    await host.stopDaemon();
    const failToStart = async (): Promise<void> => {
      // This address is not assigned to the machine, so every start fails.
      while (!signal.aborted) await host.start(['--listen', '/ip4/192.0.2.1/tcp/4747']).catch(() => {});
    };
    await Promise.all([act(), failToStart()]);
  },
  async crashing({ host, act, signal }) {
    const crash = (): Promise<void> => host.start().then(() => host.kill('daemon'));
    const keepCrashing = async (): Promise<void> => {
      while (!signal.aborted) await crash();
    };
    await crash();
    await crash();
    await Promise.all([act(), keepCrashing()]);
  },
  async frozen({ host, act, signal }) {
    host.daemon().process.signal('SIGSTOP');
    const watchdog = systemClock.sleep(WATCHDOG_MS, { signal }).catch(() => {}); // the call finished first
    await Promise.all([act(), watchdog.then(() => host.kill('daemon'))]);
  },
  async banned({ host, seeder, act }) {
    const { client } = seeder.member();
    const request = { peer: host.daemon().id, isClusterWide: true };
    await client.call(ban, { ...request, reason: 'an outage' });
    await until(async () => (await host.daemon().client.call(showStatus)).members === 1);
    await act();
    await client.call(unban, request);
    await host.stopDaemon(); // a restarted daemon reconnects immediately
  },
  upgrading: ({ host, act }) => Promise.all([act(), host.stopDaemon().then(() => host.start())]),
};
