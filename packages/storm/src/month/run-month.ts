import { mkdir, mkdtemp, realpath, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createCluster, findCommand, makeDaemonBundle } from '@quarry/rig';
import { createLifecycle } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { awaitIdle } from './await-idle.ts';
import { createCalendar } from './calendar.ts';
import { findPrivateBytes } from './find-private-bytes.ts';
import { OLD_GOLDEN } from './golden-images.ts';
import { MonthCloud } from './month-cloud.ts';
import { createMachines } from './machines.ts';
import type { DayResult, MonthResult } from './month-result.ts';
import { FIRST_BASES, RETIRED_BASE, type MonthPlan } from './plan-month.ts';
import { passHalfNight, runDay, type MonthContext } from './run-day.ts';

interface RunOptions extends Abortable {
  /** Directory for the daemons' logs. If undefined, the logs are deleted. */
  readonly logs: string | undefined;
  readonly onDay: (result: DayResult) => void;
}

const PROGRAMS = ['qemu-img', 'qemu-io', 'openssl'];

/**
 * Runs the plan with real daemons, and removes its temporary files afterwards.
 * @throws LoadTestError, including when a Nova operation fails
 */
export async function runMonth(plan: MonthPlan, { logs, onDay, signal }: RunOptions): Promise<MonthResult> {
  if (process.platform !== 'linux' || PROGRAMS.some((name) => findCommand(name) === undefined))
    throw new LoadTestError(
      'STORM_IMPOSSIBLE_HERE',
      `the month test requires Linux and these programs: ${PROGRAMS.join(', ')}`,
    );
  const directory = await realpath(await mkdtemp(join(tmpdir(), 'quarry-month-')));
  const lifecycle = createLifecycle();
  lifecycle.onClose('the temporary directory', () => rm(directory, { recursive: true, force: true, maxRetries: 3 }));
  try {
    const script = await makeDaemonBundle(join(directory, 'bundle'), { signal });
    // The daemons watch this directory, so keep other files out of it.
    await mkdir(join(directory, 'calendar'));
    const calendar = await createCalendar(join(directory, 'calendar'));
    const site = { directory, calendar, lifecycle, signal: AbortSignal.any([signal, lifecycle.signal]) };
    const cloud = new MonthCloud({ ...site, projects: plan.projects });
    const glance = { glanceUrl: await cloud.start(), token: cloud.token };
    const rig = await createCluster({ script, asInstalled: true, ...calendar.program, root: directory, signal });
    lifecycle.onClose('the daemons', () => rig.stop());
    const cluster = await createMachines({ ...site, ...glance, cluster: rig, logs: logs ?? directory }, plan);
    const context = { calendar, cloud, cluster, borrowers: new Set<string>(), signal };

    await createHistory(context, plan);
    await cluster.install();
    for (const [host, { gatewayUrl }] of cluster.hosts.entries()) cloud.useGateway(host, gatewayUrl);
    const days: DayResult[] = [];
    for (const planned of plan.schedule) {
      const result = await runDay(context, planned);
      days.push(result);
      onDay(result);
    }
    const { seed, hosts, seeders, projects, past, hostCacheBytes, seederCacheBytes } = plan;
    const sizes = { hosts, seeders, projects, oldSnapshots: past.length, hostCacheBytes, seederCacheBytes };
    return { seed, ...sizes, days, privateBytes: await searchMachines(context) };
  } finally {
    await lifecycle.close();
  }
}

/** Creates the pre-existing images, snapshots and instances without Quarry. Nova's base files remain on the hosts. */
async function createHistory({ cloud, cluster }: MonthContext, { past, runningAtStart }: MonthPlan): Promise<void> {
  for (const base of FIRST_BASES) await cloud.publish(base);
  await cloud.publishGolden(OLD_GOLDEN);
  const populateHost = async ({ instancesPath }: { readonly instancesPath: string }, host: number): Promise<void> => {
    cloud.addHost(host, instancesPath);
    for (const placement of past.filter((each) => each.host === host)) {
      await cloud.boot(placement);
      await cloud.shelve(placement.instance, placement.ageDays);
    }
  };
  await Promise.all(cluster.hosts.map(populateHost));
  await Promise.all(runningAtStart.map((placement) => cloud.boot(placement)));
  await cloud.retire(RETIRED_BASE);
  cloud.takeTraffic();
}

/**
 * Searches the machines for private data twice. The first search tolerates deleted data in packs that are still in use,
 * so a second search runs after all golden images, snapshots and base files have been deleted.
 */
async function searchMachines(context: MonthContext): Promise<MonthResult['privateBytes']> {
  const { cloud, cluster } = context;
  const searchNextMorning = async () => {
    await awaitIdle(cluster.machines, 'short', context);
    await passHalfNight(context);
    await passHalfNight(context);
    return await findPrivateBytes(cluster.machines, cloud.storeDirectory);
  };
  await cloud.deleteAll('running');
  const atEnd = await searchNextMorning();
  await cloud.deleteGoldenImages();
  await cloud.deleteAll('shelved');
  await cloud.beginDay(Infinity);
  return { atEnd, afterDeletingAll: await searchNextMorning() };
}
