// Measures one shelve/unshelve cycle of a single snapshot. Host A shelves it, the seeder signs it, and host B receives
// the second replica. The snapshot is then unshelved on both hosts, and on host C, which has no replica. Each resulting
// disk is compared with the guest's original disk.
import { existsSync } from 'node:fs';
import { showMetrics } from '@quarry/daemon';
import { findCommand, runToEnd } from '@quarry/rig';
import { createLifecycle, formatBytes, type Abortable } from '@quarry/runtime';
import type { Bench, BenchOptions } from '../bench.ts';
import { installedBuild } from '../installed-build.ts';
import { baseDisk, changedDisk, checkDisk, countRuns, type Disk } from './disks.ts';
import { describeLimits, measureLimits, type Limits } from './limits.ts';
import { beginStep, tableOf, type Step } from './resource-usage.ts';
import { destroy, diskPathOf, shelve, unshelve } from './nova-steps.ts';
import { startSite, waitFor, type Host, type Site } from './topology.ts';

/** The size of the base image, as a fraction of the size of the changed blocks. */
const BASE_FRACTION = 0.2;
const PARTS = {
  xfs: { fileSystem: 'xfs', visibility: 'public' },
  ext4: { fileSystem: 'ext4', visibility: 'public' },
  'xfs-private-base': { fileSystem: 'xfs', visibility: 'private' },
} as const;

export const night: Bench = {
  about: 'I/O and CPU time on each machine for shelving, replicating and unshelving one snapshot',
  parts: Object.keys(PARTS),
  sizeBytes: 512 * 2 ** 20,
  runs: 1,
  async run(options) {
    const { directory, sizeBytes, only, signal } = options;
    const why = whyNot();
    if (why !== undefined) return { text: `not run: ${why}`, stats: { notRun: [{ name: 'night', why }] } };
    const build = await installedBuild(options);
    const base = baseDisk(BASE_FRACTION * sizeBytes);
    const disk = changedDisk(base, sizeBytes);
    const nights: Record<string, readonly Step[]> = {};
    const limits: Record<string, Limits> = {};
    const tables: string[] = [];
    for (const [name, part] of Object.entries(PARTS).filter(([name]) => only.length === 0 || only.includes(name))) {
      const lifecycle = createLifecycle();
      try {
        const site = await startSite(base, { build, directory, ...part, lifecycle, signal });
        nights[name] = await runCycle(site, disk, options);
        limits[name] = await measureLimits(site.root, disk, options);
        tables.push(`${tableOf(name, nights[name])}\n${describeLimits(limits[name])}`);
      } finally {
        await lifecycle.close();
      }
    }
    const changedRuns = countRuns(disk);
    const heading = `${formatBytes(sizeBytes)} of changed blocks in ${changedRuns} extents. Sizes are in MiB.`;
    return { text: [heading, ...tables].join('\n\n'), stats: { runs: 1, changedRuns, nights, limits } };
  },
};

export function whyNot(): string | undefined {
  if (!['qemu-img', 'mkfs.xfs', 'openssl', 'python3'].every((name) => findCommand(name)))
    return 'requires qemu-utils, xfsprogs, openssl and python3';
  if (process.getuid?.() !== 0 || !existsSync('/dev/fuse'))
    return 'requires root privileges and /dev/fuse to mount file systems';
  return undefined;
}

async function runCycle(site: Site, disk: Disk, { signal, notify }: BenchOptions): Promise<readonly Step[]> {
  const { glance, seeder } = site;
  const steps: Step[] = [];
  const begin = async (title: string, pids: readonly number[]) => {
    const end = await beginStep(title, pids, () => glance.sentBytes());
    return async (): Promise<void> => notify(`${steps.push(await end())}. ${title}`);
  };
  const a = await site.startHost('a', { hasBaseFile: true });
  const b = await site.startHost('b', { hasBaseFile: false });
  const shelveSteps = [
    await begin('A shelves, and sends the data to the seeder and B', a.pids()),
    await begin('the seeder signs the snapshot', [seeder.member().process.pid]),
    await begin('B fetches its replica and the base image', b.pids()),
  ];
  const image = await shelve(site, a, disk, { signal });
  for (const host of [a, b]) await waitForReplica(host, { signal });
  for (const end of shelveSteps) await end();

  const measureUnshelve = async (title: string, host: Host): Promise<void> => {
    // Model an overnight pause, after which the page cache is cold.
    await emptyPageCache(site.root, { signal });
    const end = await begin(title, host.pids());
    await unshelve(site, host, image, { signal });
    await end();
    await checkDisk([diskPathOf(host, image), host.baseFile], disk, { signal });
    await destroy(host, image, { signal });
  };
  await measureUnshelve('unshelve on A', a);
  await measureUnshelve('unshelve on B, without a base file', b);
  await measureUnshelve('unshelve on A again', a);
  await a.remove(); // only to free disk space
  await measureUnshelve('unshelve on C, without a replica', await site.startHost('c', { hasBaseFile: true }));
  return steps;
}

export function waitForReplica(host: Host, { signal }: Abortable): Promise<void> {
  const findProblem = async (): Promise<string | undefined> => {
    const metrics = await host.node().client.call(showMetrics, {}, { signal });
    const lines = ['quarry_pins{owner="shelve"} 1\n', 'quarry_incomplete_pins{owner="shelve"} 0\n'];
    return lines.every((line) => metrics.includes(line)) ? undefined : 'the host does not have a complete replica';
  };
  return waitFor(findProblem, { signal });
}

/** Evicts the files under `root` from the page cache, without affecting other file systems. */
export async function emptyPageCache(root: string, options: Abortable): Promise<void> {
  await runToEnd(['sync', '--file-system', root], options);
  const drop = ['dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none'];
  // The daemons delete temporary files during the search.
  const largeFiles = ['-ignore_readdir_race', '-xdev', '-type', 'f', '-size', '+1M'];
  await runToEnd(['find', root, ...largeFiles, '-exec', ...drop, ';'], options);
}
