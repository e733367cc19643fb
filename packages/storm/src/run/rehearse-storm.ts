import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { RehearsalReport } from '@quarry/daemon';
import { createLifecycle } from '@quarry/runtime';
import type { Stage } from '../contestant.ts';
import { prepareCluster } from '../contestants/quarry.ts';
import { startStormGlance } from '../glance/storm-glance.ts';
import { cleanUp } from '../site.ts';
import type { Site } from '../site.ts';
import { StormError } from '../storm-error.ts';
import { runToEnd } from '../toolkit/processes.ts';

/** The exit code of a rehearsal in which a download has failed. */
const INCOMPLETE = 4;

/**
 * Prepares the cluster of a storm, and runs `quarry rehearse` with its unshelves on the first seeder. Resolves to the
 * output of the command, which is a `RehearsalReport` with `isJson`.
 * @throws StormError
 */
export async function rehearseStorm(site: Site, isJson: boolean): Promise<{ output: string; isComplete: boolean }> {
  const { storm, network, signal, note } = site;
  if (storm.origin.seeders === 0 || storm.shelves.length + storm.faults.length > 0)
    throw new StormError('STORM_BAD_ARGUMENT', '--rehearse needs a scenario with a seeder, and no shelves or faults');
  const bare = { ...site, directory: join(site.directory, 'c'), lifecycle: createLifecycle() };
  try {
    await mkdir(bare.directory);
    await network.unshape({ signal });
    const stage: Stage = { ...bare, glance: await startStormGlance(bare) };
    const { bundle, nodes, seeders } = await prepareCluster(stage, undefined, 'gateway');
    const file = join(bare.directory, 'unshelves.json');
    const batch = storm.unshelves.map(({ image, host, atMs: at }) => ({
      image: stage.glance.requireId(image),
      host: nodes[host]?.nodeId,
      at,
    }));
    await writeFile(file, JSON.stringify(batch));
    await network.shape({ signal });
    note('the rehearsal begins');
    const zoneLink = Math.min(...storm.zones.map(({ upBytesPerSecond }) => upBytesPerSecond));
    const command = [
      [process.execPath, bundle, 'rehearse', '--file', file, '--data', seeders[0]?.directory ?? ''],
      zoneLink < Infinity ? ['--zone-link', `${Math.round(zoneLink * 8)}bit/s`] : [],
      isJson ? ['--json'] : [],
    ];
    const { stdout, stderr } = await runToEnd(command.flat(), { signal, fine: [0, INCOMPLETE] });
    const state = isJson && stdout !== '' && (JSON.parse(stdout) as RehearsalReport).state;
    return { output: stdout.trimEnd() || stderr, isComplete: state === 'complete' || /^.*: complete\n/.test(stdout) };
  } finally {
    await cleanUp(bare.lifecycle, note);
  }
}
