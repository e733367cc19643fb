// Shelves and unshelves one very large snapshot, and compares each process's peak memory with the limit in its systemd
// unit. Above 1 GiB, the file system is on a zram device, which compresses each changed cluster to a few bytes, so the
// snapshot can be much larger than the machine's disk even if all of its clusters are distinct.
import { readFile } from 'node:fs/promises';
import { totalmem } from 'node:os';
import { pollUntilSolved, runToEnd } from '@quarry/rig';
import { createLifecycle, formatBytes, parseBytes, systemClock as clock, type Lifecycle } from '@quarry/runtime';
import type { Bench, BenchOptions } from './bench.ts';
import { baseDisk, changedDisk, checkDisk, countRuns, withRepeats, type Disk } from './night/disks.ts';
import { emptyPageCache, waitForReplica, whyNot } from './night/night.ts';
import { destroy, diskPathOf, shelve, unshelve } from './night/nova-steps.ts';
import { beginStep, tableOf, type Step } from './night/resource-usage.ts';
import { startSite, type Host, type Site } from './night/topology.ts';
import { installedBuild } from './installed-build.ts';

const BASE = { fraction: 1 / 16, maxBytes: 2 ** 30 };
const MAX_ON_DISK_BYTES = 2 ** 30;
/** TLS and SHA-512 would only add a constant cost per byte, which `night` measures. */
const GLANCE = { scheme: 'http', algorithm: 'sha256' } as const;
/** In the order of `Host.pids`. */
const HOST_UNITS = ['node', 'writer', 'fuse'] as const;

type Process = readonly [unit: string, pid: number];
type LimitedStep = Step & { readonly limitBytes: number };

export const large: Bench = {
  about: 'CPU time and memory for shelving and unshelving one very large snapshot',
  parts: ['replica', 'peer'],
  sizeBytes: 200 * 2 ** 30,
  runs: 1,
  async run(options) {
    const { directory, sizeBytes, distinctBytes = sizeBytes, signal } = options;
    const why = whyNot();
    if (why !== undefined) return { text: `not run: ${why}`, stats: { notRun: [{ name: 'large', why }] } };
    const build = await installedBuild(options);
    const baseBytes = Math.min(BASE.maxBytes, BASE.fraction * sizeBytes);
    const base = baseDisk(baseBytes);
    const changed = changedDisk(base, sizeBytes - baseBytes, { sparseness: 2, isCompressible: true });
    const disk = withRepeats(changed, distinctBytes - baseBytes);
    const lifecycle = createLifecycle();
    try {
      const volumeBytes = 2 * sizeBytes + 3 * distinctBytes + 2 ** 33;
      const device = sizeBytes > MAX_ON_DISK_BYTES ? await createZram(volumeBytes, lifecycle) : undefined;
      const setup = { fileSystem: 'xfs', visibility: 'public', glanceSetup: GLANCE, device } as const;
      const site = await startSite(base, { build, directory, ...setup, lifecycle, signal });
      const steps = await runCycle(site, disk, options);
      const over = steps.filter(({ peakBytes, limitBytes }) => peakBytes > limitBytes);
      const changedRuns = countRuns(disk);
      const text = [
        `A snapshot of ${formatBytes(sizeBytes)} (${formatBytes(distinctBytes)} distinct) with ${changedRuns} extents of changed blocks. Sizes are in MiB.`,
        tableOf('', steps),
        ...over.map(({ title, limitBytes }) => `${title} exceeded its memory limit of ${formatBytes(limitBytes)}.`),
        ...(over.length === 0 ? ['Every process stayed below the memory limit in its systemd unit.'] : []),
      ].join('\n\n');
      return { text, stats: { distinctBytes, changedRuns, steps }, isGood: over.length === 0 };
    } finally {
      await lifecycle.close();
    }
  },
};

async function createZram(bytes: number, lifecycle: Lifecycle): Promise<string> {
  const device = (await runToEnd(['zramctl', '--find', `--size=${Math.ceil(bytes)}`])).stdout.trim();
  // The device stays busy until the lazy unmount has finished.
  const reset = (): Promise<string | undefined> =>
    runToEnd(['zramctl', '--reset', device]).then(() => undefined, String);
  const { signal } = new AbortController();
  lifecycle.onClose('the zram device', () =>
    pollUntilSolved({ clock, signal }, { everyMs: 250, limitMs: 60_000 }, reset),
  );
  return device;
}

async function runCycle(site: Site, disk: Disk, { only, signal, notify }: BenchOptions): Promise<LimitedStep[]> {
  const steps: LimitedStep[] = [];
  const measure = async <T>(title: string, processes: readonly Process[], work: () => Promise<T>): Promise<T> => {
    const begin = async ([unit, pid]: Process) => ({
      limitBytes: await readMemoryLimit(unit),
      end: await beginStep(`${title}: ${unit}`, [pid], () => site.glance.sentBytes()),
    });
    const begun = await Promise.all(processes.map(begin));
    const result = await work();
    const ended = await Promise.all(begun.map(async ({ end, limitBytes }) => ({ ...(await end()), limitBytes })));
    steps.push(...ended);
    notify(tableOf('', ended));
    return result;
  };
  const processesOf = (host: Host): Process[] => HOST_UNITS.map((unit, i) => [unit, host.pids()[i] ?? 0]);

  const a = await site.startHost('a', { hasBaseFile: true });
  const [node] = processesOf(a) as [Process];
  const image = await measure('upload', [node], () => shelve(site, a, disk, { signal }));
  await measure('signing', [node, ['seeder', site.seeder.member().process.pid]], () => waitForReplica(a, { signal }));

  const unshelveOn = async (title: string, host: Host): Promise<void> => {
    await emptyPageCache(site.root, { signal });
    await measure(title, processesOf(host), () => unshelve(site, host, image, { signal }));
    await checkDisk([diskPathOf(host, image), host.baseFile], disk, { signal });
    await destroy(host, image, { signal });
  };
  const isChosen = (part: string): boolean => only.length === 0 || only.includes(part);
  if (isChosen('replica')) await unshelveOn('unshelve from the replica', a);
  if (isChosen('peer')) await unshelveOn('unshelve from a peer', await site.startHost('b', { hasBaseFile: true }));
  return steps;
}

/** Returns the lower of a unit's `MemoryHigh` and `MemoryMax`. */
async function readMemoryLimit(unit: string): Promise<number> {
  const text = await readFile(new URL(`../deploy/systemd/quarry-${unit}.service`, import.meta.url), 'utf8');
  const limits = text
    .matchAll(/^Memory(?:High|Max)=(\d+)([MG%])$/gm)
    .map(([, count, suffix]) =>
      suffix === '%' ? (Number(count) / 100) * totalmem() : Number(parseBytes(`${count}${suffix}iB`)),
    );
  return limits.reduce((lowest, bytes) => Math.min(lowest, bytes));
}
