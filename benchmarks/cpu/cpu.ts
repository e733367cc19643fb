// Measures the CPU time that image data costs each thread. The busiest thread limits a host, whatever its cores.
import { existsSync } from 'node:fs';
import { stat, utimes } from 'node:fs/promises';
import { resolve } from 'node:path';
import { createLifecycle, systemClock } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { daemonFlags, findCommand } from '@quarry/storm';
import { basePathOf } from '../../packages/storm/src/nova-compute.ts';
import type { Bench, BenchOptions } from '../bench.ts';
import { bundled } from '../processes.ts';
import { select, subtract } from './cpu-time.ts';
import type { CpuTime } from './cpu-time.ts';
import { makeBaseImage, makeSnapshot } from './disks.ts';
import type { BaseImage, Snapshot } from './disks.ts';
import { cacheBaseImage, download, shelve, unshelve } from './jobs.ts';
import type { Shelved } from './jobs.ts';
import { reportOf } from './report.ts';
import type { Round } from './report.ts';
import { startSite } from './site.ts';
import type { Site } from './site.ts';

/** A node remembers the digests of a base file only if the file has not changed for two seconds. */
const BASE_FILE_AGE_MS = 2100;

export const cpu: Bench = {
  about: 'CPU seconds per GB of each thread, for a shelve, a signature, an unshelve and a download',
  parts: [],
  sizeBytes: 320 * 2 ** 20,
  runs: 3,
  async run(options) {
    const { directory, sizeBytes, against, signal, notify } = options;
    const why = whyNot();
    if (why !== undefined) return { text: `not run: ${why}`, figures: { notRun: [{ name: 'cpu', why }] } };
    const commands = [await bundled(directory, signal)];
    if (against !== undefined) commands.push([...daemonFlags, resolve(against)]);
    const lifecycle = createLifecycle();
    try {
      notify('making the images, starting the daemons, and shelving an instance');
      const base = await makeBaseImage(directory, sizeBytes, { signal });
      const unchanged = await makeSnapshot(base, 'unchanged', { signal });
      const builds: Build[] = [];
      for (const command of commands) {
        const site = await startSite(base, { command, directory, lifecycle, signal });
        await cacheBaseImage(site, { signal });
        const shelved = await shelve(site, unchanged, { signal });
        // The first unshelve of a process also loads and compiles code.
        await unshelve(site, shelved, { signal });
        builds.push({ site, unchanged: { ...shelved, changedBytes: 0 }, rounds: [] });
      }
      await playInTurns(builds, base, options);
      return reportOf(builds[0]?.rounds ?? [], builds[1]?.rounds);
    } finally {
      await lifecycle.close();
    }
  },
};

function whyNot(): string | undefined {
  if (!findCommand('qemu-img')) return 'qemu-utils is not installed';
  if (process.getuid?.() !== 0 || !existsSync('/dev/fuse')) return 'lazy base files need root and /dev/fuse';
  return undefined;
}

interface Build {
  readonly site: Site;
  /** A shelve takes longer than any other job, so all rounds unshelve this snapshot. The host has its one change. */
  readonly unchanged: Shelved;
  readonly rounds: Round[];
}

/** Each round has new changes, which no cache has. */
type Snapshots = Readonly<Record<'contiguous' | 'scattered', Snapshot>>;

async function playInTurns(builds: readonly Build[], base: BaseImage, options: BenchOptions): Promise<void> {
  const { runs, signal, notify } = options;
  for (let round = 1; round <= runs; round += 1) {
    notify(`round ${round} of ${runs}`);
    const snapshots = {
      contiguous: await makeSnapshot(base, 'contiguous', { signal }),
      scattered: await makeSnapshot(base, 'scattered', { signal }),
    };
    const order = round % 2 === 1 ? builds : builds.toReversed();
    for (const build of order) build.rounds.push(await playRound(build, snapshots, { signal }));
  }
}

async function playRound({ site, unchanged }: Build, snapshots: Snapshots, options: Abortable): Promise<Round> {
  const { unshelving, base } = site;
  // After this change of the base file, the node must read it again.
  const touchedMs = systemClock.wallMs();
  await utimes(basePathOf(unshelving.instances, base.id), touchedMs / 1000, touchedMs / 1000);
  const scattered = await shelve(site, snapshots.scattered, options);
  const contiguous = await shelve(site, snapshots.contiguous, options);
  await systemClock.sleep(Math.max(0, touchedMs + BASE_FILE_AGE_MS - systemClock.wallMs()), options);
  const first = await unshelve(site, unchanged, options);
  const second = await unshelve(site, unchanged, options);
  // The second unshelve has all costs that do not depend on the changes.
  const contiguousTime = subtract(await unshelve(site, contiguous, options), second);
  const scatteredTime = subtract(await unshelve(site, scattered, options), second);
  const downloadTime = await download(site, options);
  for (const { id } of [contiguous, scattered]) await unshelving.images.delete(id, options);

  const ofHost = (time: CpuTime): CpuTime => select(time, Object.keys(unshelving.processes));
  const snapshotBytes = (await stat(contiguous.path)).size;
  return {
    shelve: { time: ofHost(contiguous.time), bytes: snapshotBytes },
    sign: { time: select(contiguous.time, ['seeder']), bytes: snapshotBytes },
    contiguous: { time: ofHost(contiguousTime), bytes: contiguous.changedBytes },
    send: { time: select(contiguousTime, ['peer']), bytes: contiguous.changedBytes },
    scattered: { time: ofHost(scatteredTime), bytes: scattered.changedBytes },
    firstPass: { time: ofHost(first), bytes: base.sizeBytes },
    secondPass: { time: ofHost(second), bytes: base.sizeBytes },
    download: { time: downloadTime, bytes: (await stat(base.qcow2)).size },
  };
}
