import { listFetches, showShelved } from '@quarry/daemon';
import { systemClock as clock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { awaitIdle, type IdleResult } from './await-idle.ts';
import { HOUR_MS, type Calendar } from './calendar.ts';
import { FIRST_GOLDEN } from './guest-disks.ts';
import type { MonthCloud, Traffic } from './month-cloud.ts';
import type { Machine, MonthCluster } from './machines.ts';
import { sumOf, type DayResult, type GoldenShelve, type UnshelveResult } from './month-result.ts';
import { RETIRED_BASE, type MachineFault, type Placement, type PlannedDay } from './plan-month.ts';

export interface MonthContext extends Abortable {
  readonly calendar: Calendar;
  readonly cloud: MonthCloud;
  readonly cluster: MonthCluster;
  /** IDs of the snapshots that borrow packs from a golden image. */
  readonly borrowers: Set<string>;
}

const PAST_TENSE = { restart: 'restarted', crash: 'crashed', reinstall: 'reinstalled' };

/** Runs one simulated day, from noon to noon. */
export async function runDay(context: MonthContext, planned: PlannedDay): Promise<DayResult> {
  const { calendar, cloud, cluster } = context;
  const { day, replacement, golden, boots, shelves, faults, deletions } = planned;
  const beganMs = clock.now();
  await cloud.beginDay(day);
  if (replacement) await cloud.publish(replacement.published);
  for (const image of golden.published) await cloud.publishGolden(image);
  const idleResults = [await awaitIdle(cluster.machines, 'short', context)];
  await calendar.advance(12 * HOUR_MS);
  idleResults.push(await awaitIdle(cluster.machines, 'short', context));
  await Promise.all(boots.map((boot) => cloud.boot(boot)));
  if (replacement) await cloud.retire(replacement.retired);
  await Promise.all(shelves.map(({ instance }) => cloud.shelve(instance)));
  idleResults.push(await awaitIdle(cluster.machines, 'long', context));
  const goldenShelves = await recordBorrowers(context, planned);

  const events = replacement ? ['base image replaced'] : [];
  if (golden.withdrawal) {
    await cloud.withdraw(golden.withdrawal);
    events.push(`golden image ${golden.withdrawal.kind}`);
  }
  idleResults.push(await passHalfNight(context));
  for (const fault of faults) events.push(await injectFault(context, fault));
  idleResults.push(await passHalfNight(context));
  const statuses = idleResults.at(-1)?.statuses ?? [];

  const evening = cloud.takeTraffic();
  const { unshelves, morning, cpuSeconds } = await runUnshelves(context, planned, evening);
  for (const instance of deletions) await cloud.delete(instance);
  return {
    day,
    events,
    shelves: shelves.length,
    goldenShelves,
    unshelves,
    storeBytes: sumOf([...evening.storeBytes, ...morning.storeBytes], ([, bytes]) => bytes),
    aloneBytes: evening.aloneBytes + morning.aloneBytes,
    cpuSeconds,
    cacheParts: Object.fromEntries(statuses.map(({ host, cache }) => [host, cache.presentBytes / cache.maxBytes])),
    isTruncated: idleResults.some(({ isReached }) => !isReached),
    seconds: (clock.now() - beganMs) / 1000,
  };
}

export async function passHalfNight(context: MonthContext): Promise<IdleResult> {
  await context.calendar.advance(6 * HOUR_MS);
  return await awaitIdle(context.cluster.machines, 'long', context);
}

/** Asks the shelving hosts which snapshots of golden images are borrowing, and adds those to `borrowers`. */
async function recordBorrowers(
  context: MonthContext,
  { shelves, golden }: PlannedDay,
): Promise<readonly GoldenShelve[]> {
  const { cloud, cluster, borrowers, signal } = context;
  const lists = await Promise.all(cluster.hosts.map(({ daemon }) => daemon.client.call(listFetches, {}, { signal })));
  const results: GoldenShelve[] = [];
  for (const { instance, host } of shelves.filter((each) => each.instance.base >= FIRST_GOLDEN)) {
    const { id } = cloud.snapshotOf(instance);
    const outcome = lists[host]?.find(({ image, via }) => image === id && via === 'shelve')?.cause;
    const isBorrowing = outcome?.startsWith('deduplicated') === true;
    if (isBorrowing) borrowers.add(id);
    const isFirstNight = golden.published.some(({ base }) => base === instance.base);
    results.push({ snapshot: id, isAllowed: !cloud.baseOf(instance).withdrawn, isFirstNight, isBorrowing, outcome });
  }
  return results;
}

/** Injects the fault and resolves to its description for the report. */
async function injectFault(context: MonthContext, fault: MachineFault): Promise<string> {
  const { cloud, cluster } = context;
  const machine = await cluster.injectFault(fault);
  if (fault.kind === 'reinstall') {
    cloud.addHost(fault.machine, machine.instancesPath);
    cloud.useGateway(fault.machine, machine.gatewayUrl);
  }
  await awaitIdle(cluster.machines, 'short', context);
  return `${machine.name} ${PAST_TENSE[fault.kind]}`;
}

/** Runs the day's mass unshelve, with all unshelves running concurrently. */
async function runUnshelves(context: MonthContext, planned: PlannedDay, evening: Traffic) {
  const { cloud, cluster, borrowers, signal } = context;
  const { snapshots: forecasts } = await cluster.seeders[0].daemon.client.call(showShelved, {}, { signal });
  const unshelve = async (placement: Placement) => {
    const snapshot = cloud.snapshotOf(placement.instance);
    return { ...placement, snapshot, isPrepared: await cloud.unshelve(placement) };
  };
  const cpuBefore = await cpuSecondsOf(cluster.machines);
  const done = await Promise.all(planned.unshelves.map(unshelve));
  const cpuSeconds = (await cpuSecondsOf(cluster.machines)) - cpuBefore;
  const morning = cloud.takeTraffic();

  const unshelves: UnshelveResult[] = [];
  for (const { instance, host, snapshot, isPrepared } of done) {
    const forecast = forecasts.find(({ image }) => image === snapshot.id);
    const baseBytes = morning.storeBytes.get(cloud.baseOf(instance).id) ?? 0;
    const { withdrawn } = cloud.baseOf(instance);
    const isWithdrawnGolden = instance.base >= FIRST_GOLDEN && withdrawn !== undefined;
    const baseUsers = done.filter((each) => each.instance.base === instance.base).length;
    unshelves.push({
      instance: instance.number,
      snapshot: snapshot.id,
      host: cluster.hosts[host]?.name ?? '',
      isOfLastNight: planned.shelves.some((each) => each.instance === instance),
      isRight: await cloud.isDiskCorrect(instance),
      isPrepared,
      isLeftToNova: instance.base === RETIRED_BASE || (isWithdrawnGolden && !borrowers.has(snapshot.id)),
      borrowedFrom: borrowers.has(snapshot.id) ? (withdrawn ?? 'available') : undefined,
      imageBytes: snapshot.sizeBytes,
      forecastBytes: forecast?.storeBytes,
      unready: forecast?.unready?.reason,
      shelveBytes: evening.storeBytes.get(snapshot.id) ?? 0,
      unshelveBytes: (morning.storeBytes.get(snapshot.id) ?? 0) + Math.round(baseBytes / baseUsers),
    });
  }
  return { unshelves, morning, cpuSeconds };
}

async function cpuSecondsOf(machines: readonly Machine[]): Promise<number> {
  const usages = await Promise.all(machines.flatMap(({ processes }) => processes).map((each) => each.usage()));
  return sumOf(usages, ({ cpuSeconds }) => cpuSeconds);
}
