// Runs a call of Nova while the node of its host is down. The call must end as it does with Nova alone.
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { systemClock, type Abortable } from '@quarry/runtime';
import { ban, showStatus, unban } from '../../packages/daemon/src/control/control-api.ts';
import type { Seeder } from '../integration/support/glance-seeder.ts';
import { until } from '../integration/support/until.ts';
import type { Outage } from './model.ts';
import { runWithFault, type Attempt, type Outcome } from './run-with-fault.ts';
import type { Host } from './start-hosts.ts';
import type { Site } from './world.ts';

interface Scene extends Abortable {
  readonly host: Host;
  readonly seeder: Seeder;
  /** Lets Nova begin. Resolves when the outage may end, and then the signal aborts. */
  readonly act: () => Promise<void>;
}

/** Shorter than the watchdog of systemd, and longer than the standby waits for a frozen node. */
const WATCHDOG_MS = 12_000;
/** A reader of an incomplete lazy file waits for the node. So a host with such a file is repaired after this time. */
const LAZY_WAIT_MS = 30_000;

/** `isHit`: the call was refused because of a stale disk, and may be repeated. `hasWaited`: it has outlasted the outage. */
export async function runInOutage(
  site: Site,
  attempt: Attempt,
  outage: Outage,
): Promise<Outcome & { readonly hasWaited: boolean }> {
  const { host } = attempt;
  const { seeder } = site;
  if (!seeder) throw new Error('Nova alone has no outages');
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
  return { error, hasWaited, isHit: error?.includes('a failed unshelve has left a disk') === true };
}

const outages: Record<Outage, (scene: Scene) => Promise<unknown>> = {
  async stopped({ host, act }) {
    await host.stopDaemon();
    await act();
  },
  /** Other wrong settings end the daemon at once, which is like `stopped`. */
  async 'bad-settings'({ host, act }) {
    await host.stopDaemon();
    await host.start(['--glance', 'http://127.0.0.1:1']);
    await act();
    await host.stopDaemon();
  },
  async 'cannot-start'({ host, act, signal }) {
    await host.stopDaemon();
    const failToStart = async (): Promise<void> => {
      // This machine does not have the address, so each start fails.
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
    const watchdog = systemClock.sleep(WATCHDOG_MS, { signal }).catch(() => {}); // the call has ended before
    await Promise.all([act(), watchdog.then(() => host.kill('daemon'))]);
  },
  async banned({ host, seeder, act }) {
    const { client } = seeder.member();
    const request = { peer: host.daemon().id, isClusterWide: true };
    await client.call(ban, { ...request, reason: 'an outage' });
    await until(async () => (await host.daemon().client.call(showStatus)).members === 1);
    await act();
    await client.call(unban, request);
    await host.stopDaemon(); // a new daemon connects at once
  },
  upgrading: ({ host, act }) => Promise.all([act(), host.stopDaemon().then(() => host.start())]),
};
