import { cp, mkdir, readdir, rm } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import { cpuSecondsOfChildren, findCommand, FRAME_BYTES, FRAME_PAYLOAD_BYTES, readMachineTime } from '@quarry/rig';
import { createLifecycle, createSemaphore, errorCode, messageOf } from '@quarry/runtime';
import { awaitedUnshelves, bottleneckNameOf, shelvedBytesOf } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { expectedToFinish, simulate } from '@quarry/simulator';
import type { RunStats, DownloadMethod, RunContext } from '../download-method.ts';
import { startLoadTestGlance } from '../glance/load-test-glance.ts';
import { boundFor, describeWorkload, downloadsOf, neededStorm, plainShareOf } from '../workload.ts';
import { cleanUp } from '../site.ts';
import type { Site } from '../site.ts';
import { measureHostMemory } from './host-memory.ts';
import { runStorm } from './run-storm.ts';
import type { UnshelveOutcome } from './run-storm.ts';
import { summarizeRuns } from './load-test-result.ts';
import type { MethodResult, LoadTestResult, UnshelveResult } from './load-test-result.ts';

interface RunOptions {
  readonly methods: readonly DownloadMethod[];
  readonly logs: string | undefined;
  readonly runs?: number;
}

/**
 * Runs the scenario `runs` times with each download method, on the same network and with the same images. The methods
 * take turns at going first, because a run leaves the page cache and the disk in a different state.
 * @throws LoadTestError
 */
export async function runLoadTest(site: Site, { methods, logs, runs = 1 }: RunOptions): Promise<LoadTestResult> {
  const { storm, signal, note } = site;
  const bound = boundFor(site, 'quarry');
  note('running the scenario in the simulator');
  const { report, outcome } = await simulate(onPayloadLinks(withoutNova(neededStorm(site), site)), { signal });
  const missingFor = ({ needs }: DownloadMethod): string | undefined =>
    needs.find((command) => findCommand(command) === undefined);
  const usable = methods.filter((method) => missingFor(method) === undefined);
  const allRuns: MethodResult[] = [];
  for (let round = 0; round < runs; round += 1) {
    const first = round % usable.length;
    for (const method of [...usable.slice(first), ...usable.slice(0, first)]) {
      note(`${method.name}: preparing`);
      allRuns.push(await runMethod(method, site, logs));
    }
  }
  const results = methods.map((method) => {
    const { name } = method;
    if (usable.includes(method)) return summarizeRuns(allRuns.filter((run) => run.name === name));
    return { name, whyNot: `${missingFor(method)} is not installed; install your distribution's package` };
  });
  const sizes = site.images.files.map(({ sizeBytes }) => sizeBytes);
  return {
    scenario: storm.name,
    about: storm.about,
    played: describeWorkload(site),
    uniqueBytes: bound.uniqueBytes,
    shelved: shelvedBytesOf(neededStorm(site)),
    seed: storm.seed,
    hosts: storm.hosts.length,
    linkBytesPerSecond: Math.max(...storm.hosts.map(({ downBytesPerSecond }) => downBytesPerSecond)),
    originBytesPerSecond: storm.origin.bytesPerSecond,
    imageBytes: { count: sizes.length, smallest: Math.min(...sizes), largest: Math.max(...sizes) },
    boundSeconds: bound.boundMs / 1000,
    boundBy: bottleneckNameOf(bound),
    simulated: {
      makespanSeconds: outcome.completionMs / 1000,
      p50Seconds: report.p50Seconds,
      p99Seconds: report.p99Seconds,
      storeBytes: outcome.storeBytes,
      originBytes: report.originBytes,
    },
    contestants: results,
  };
}

/** Removes the work that the load test does not do: Nova's own, and verifying and writing the disk unless `until` is `disk`. */
function withoutNova({ hostCosts, ...storm }: Storm, { until }: Pick<Site, 'until'>): Storm {
  if (!hostCosts) return storm;
  const withoutDisk = until === 'disk' ? {} : { cloneDisks: true, diskReadBytesPerSecond: undefined };
  return { ...storm, hostCosts: { ...hostCosts, ...withoutDisk, novaMs: 0 } };
}

/**
 * Reduces every link rate by the packet header overhead. The harness's rates include headers, but the simulator does
 * not model them and would otherwise be 4% too fast.
 */
export function onPayloadLinks(storm: Storm): Storm {
  const payload = (bytesPerSecond: number): number => (bytesPerSecond * FRAME_PAYLOAD_BYTES) / FRAME_BYTES;
  const both = <T extends { readonly upBytesPerSecond: number; readonly downBytesPerSecond: number }>(links: T): T => ({
    ...links,
    upBytesPerSecond: payload(links.upBytesPerSecond),
    downBytesPerSecond: payload(links.downBytesPerSecond),
  });
  return {
    ...storm,
    hosts: storm.hosts.map(both),
    zones: storm.zones.map(both),
    origin: { ...storm.origin, bytesPerSecond: payload(storm.origin.bytesPerSecond) },
  };
}

/**
 * Prepares a download method, runs the storm, and verifies the downloaded images. Rejects only if the preparation
 * fails. `logs` is the directory that receives the logs of all processes.
 */
async function runMethod(method: DownloadMethod, site: Site, logs: string | undefined): Promise<MethodResult> {
  const { storm, images, clock, network, signal, note } = site;
  const lifecycle = createLifecycle();
  const directory = join(site.directory, 'c');
  const received = join(site.directory, 'received');
  await Promise.all([mkdir(directory), mkdir(received)]);
  const fileOf = (index: number): string => join(received, String(index));
  try {
    await network.unshape({ signal });
    const bare = { ...site, directory, lifecycle };
    const context: RunContext = { ...bare, glance: await startLoadTestGlance(bare) };
    const methodRun = await method.prepare(context);
    await network.shape({ signal });
    const before = {
      machine: await readMachineTime(),
      cpuSeconds: await cpuSecondsOfChildren(process.pid),
      originBytes: await network.originOutBytes({ signal }),
    };
    note(`${method.name}: starting the storm`);
    const onEnded = (count: number): void =>
      site.progress(`${method.name}: ${count} of ${storm.unshelves.length} unshelves are done`);
    onEnded(0);
    const outcome = await runStorm(
      storm,
      { clock, network, glance: context.glance, methodRun },
      { fileOf, limitMs: limitOf(site), signal, onEnded },
    );
    const machine = await readMachineTime();
    const cpuSeconds = (await cpuSecondsOfChildren(process.pid)) - before.cpuSeconds;
    const originBytes = (await network.originOutBytes({ signal })) - before.originBytes;
    const peakRssMiB = await measureHostMemory(methodRun.processes());
    const stats = await methodRun.stats({ signal }).catch((error: unknown): RunStats => {
      signal.throwIfAborted();
      return { explanation: [`No explanation is available: ${messageOf(error)}`] };
    });
    await cleanUp(lifecycle, () => {}); // failures are reported by the second call below
    note(`${method.name}: comparing the images with their sources, byte by byte`);
    const done = outcome.unshelves.filter(({ endedMs }) => endedMs !== undefined);
    const wrong = await countWrongBytes(site, outcome.unshelves, fileOf);
    const bound = boundFor(site, method.name);
    const isComplete = awaitedUnshelves(storm).every((is, at) => !is || outcome.unshelves[at]?.endedMs !== undefined);
    const originPlainBytes = Math.round(
      stats.originSavedBytes === undefined ? originBytes * plainShareOf(site) : originBytes + stats.originSavedBytes,
    );
    const seconds = done.map(({ atMs, endedMs = 0 }) => (endedMs - atMs) / 1000).toSorted((a, b) => a - b);
    const makespanSeconds = Math.max(0, ...done.map(({ endedMs = 0 }) => endedMs / 1000));
    const gb = done.reduce((sum, { image }) => sum + (images.files[image]?.sizeBytes ?? 0), 0) / 1e9;
    const busySeconds = machine.busySeconds - before.machine.busySeconds;
    const idleSeconds = machine.idleSeconds - before.machine.idleSeconds;
    const expected = expectedOf(storm, method.name);
    return {
      name: method.name,
      about: method.about,
      finished: done.length,
      expectedToFinish: expected.size,
      makespanSeconds,
      right: wrong.filter((bytes) => bytes === 0).length,
      boundSeconds: bound.boundMs / 1000,
      ratio: isComplete ? makespanSeconds / (bound.boundMs / 1000) : Infinity,
      p50Seconds: quantile(seconds, 0.5),
      p99Seconds: quantile(seconds, 0.99),
      storeBytes: stats.storeBytes ?? originBytes,
      originBytes,
      dayStoreBytes: stats.dayStoreBytes ?? originBytes,
      originPlainBytes,
      originAmplification: bound.uniqueBytes > 0 ? originPlainBytes / bound.uniqueBytes : 0,
      wrongBytes: wrong.reduce((sum, bytes) => sum + bytes, 0),
      cpuSecondsPerGb: gb > 0 ? cpuSeconds / gb : 0,
      peakRssMiB,
      cpuIdlePercent: (100 * idleSeconds) / (busySeconds + idleSeconds),
      unshelves: outcome.unshelves.map((unshelve) => unshelveResult(storm, unshelve, stats)),
      failures: outcome.unshelves.flatMap(({ host, failure }, index) =>
        failure === undefined ? [] : [{ host, failure, isExpected: expected.has(index) }],
      ),
      sources: stats.sources,
      explanation: stats.explanation ?? [],
      notes: outcome.notes,
    };
  } finally {
    await cleanUp(lifecycle, note);
    if (logs !== undefined) await copyLogs(directory, join(logs, method.name));
    await Promise.all([directory, received].map((path) => rm(path, { recursive: true, force: true, maxRetries: 3 })));
  }
}

function unshelveResult(
  storm: Storm,
  { host, image, atMs, endedMs }: UnshelveOutcome,
  { causes = [] }: RunStats,
): UnshelveResult {
  const name = storm.images[image]?.name ?? '';
  const explained = causes.find((each) => each.host === host && each.image === name);
  return {
    host: storm.hosts[host]?.name ?? '',
    image: name,
    startedSeconds: atMs / 1000,
    seconds: endedMs === undefined ? undefined : (endedMs - atMs) / 1000,
    cause: explained?.cause,
    bottleneck: explained?.bottleneck,
  };
}

const MIN_LIMIT_MS = 120_000;
/** Extra time per host, because all hosts share this machine's CPUs. */
const LIMIT_MS_PER_HOST = 10_000;
const LIMIT_MS_PER_UNSHELVE = 1000;

/**
 * Returns the storm's time limit: the scenario's own limit, but at least twice the time needed to send every download
 * over the origin's link, which is what most download methods do.
 */
function limitOf(site: Site): number {
  const { storm, images } = site;
  const bytes = downloadsOf(site).reduce((sum, { image }) => sum + (images.files[image]?.sizeBytes ?? 0), 0);
  const rate = Math.min(storm.origin.bytesPerSecond, storm.origin.budgetBytesPerSecond);
  const lastMs = Math.max(0, ...storm.unshelves.map(({ atMs }) => atMs));
  const directMs = rate < Infinity ? (bytes / rate) * 1000 : 0;
  const busyMs = storm.hosts.length * LIMIT_MS_PER_HOST + storm.unshelves.length * LIMIT_MS_PER_UNSHELVE;
  return Math.max(storm.limitMs, lastMs + Math.max(MIN_LIMIT_MS, busyMs) + 2 * directMs);
}

/**
 * Returns the indexes of the unshelves that must finish. For Quarry, the simulator determines them. For other download
 * methods, they are the unshelves on hosts that are not killed, or none if the scenario has a network partition or a
 * Glance failure.
 */
function expectedOf(storm: Storm, method: string): ReadonlySet<number> {
  if (method === 'quarry') return expectedToFinish(storm);
  const isDisturbed = storm.faults.some((fault) => fault.kind === 'originFails' || fault.kind === 'partition');
  const killed = new Set(storm.faults.flatMap((fault) => (fault.kind === 'kill' ? [fault.host] : [])));
  return new Set(storm.unshelves.flatMap(({ host }, index) => (isDisturbed || killed.has(host) ? [] : [index])));
}

const CONCURRENT_COMPARISONS = 4;

/** Returns the number of corrupt bytes in each finished unshelve. */
async function countWrongBytes(
  { images, signal, progress }: Site,
  unshelves: readonly UnshelveOutcome[],
  fileOf: (index: number) => string,
): Promise<readonly number[]> {
  const slots = createSemaphore(CONCURRENT_COMPARISONS);
  const compare = async (image: number, index: number): Promise<number> => {
    progress(`comparing ${index + 1} of ${unshelves.length}`);
    const wrong = await images.countWrongBytes(image, fileOf(index), { signal }).catch((error: unknown) => {
      if (errorCode(error) === 'ENOENT') return images.files[image]?.sizeBytes ?? 0; // every byte is missing
      throw error;
    });
    await rm(fileOf(index), { force: true });
    return wrong;
  };
  return await Promise.all(
    unshelves.flatMap(({ image, endedMs }, index) =>
      endedMs === undefined ? [] : [slots.run(() => compare(image, index), { signal })],
    ),
  );
}

async function copyLogs(from: string, to: string): Promise<void> {
  for (const entry of await readdir(from, { recursive: true, withFileTypes: true })) {
    const isOfLevelDb = /^\d+\.log$/.test(entry.name);
    if (!entry.isFile() || !entry.name.endsWith('.log') || isOfLevelDb) continue;
    const path = join(entry.parentPath, entry.name);
    const target = join(to, relative(from, path));
    await mkdir(dirname(target), { recursive: true });
    await cp(path, target);
  }
}

/** Returns the smallest value that at least `fraction` of the values do not exceed, or 0 if there are no values. */
function quantile(sorted: readonly number[], fraction: number): number {
  return sorted[Math.max(0, Math.ceil(fraction * sorted.length) - 1)] ?? 0;
}
