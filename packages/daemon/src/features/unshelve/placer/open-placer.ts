import { link, rename, rm } from 'node:fs/promises';
import { syncDirectory } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { openBasePlacer } from './base-placer.ts';
import { checkRaw } from './check-raw.ts';
import { claimDownload, OTHER_DOWNLOAD, removeClaim } from './download-claim.ts';
import {
  baseFilesOf,
  diskFormatOf,
  exists,
  findDisks,
  instanceFilesOf,
  listInstances,
  removeUnfinished,
  stateOf,
} from './instance-files.ts';
import { findProblems, isInside } from './nova-config.ts';
import type { NovaConfig } from './nova-config.ts';
import { refused } from './placer.ts';
import type { BasePlacer, FoundDisk, Placer } from './placer.ts';
import { createUnusedDisks } from './unused-disks.ts';
import { writeSnapshot } from './write-snapshot.ts';

export interface PlacerProcess extends Placer, BasePlacer {
  /** Deletes what a killed placer has left, and watches its unused disks again. Call it first. */
  recover(): Promise<void>;
  close(): Promise<void>;
}

/** The placer of a host whose nova-compute has these settings. */
export function openPlacer(nova: NovaConfig, deps: { readonly clock: Clock; readonly logger: Logger }): PlacerProcess {
  const unused = createUnusedDisks(nova, deps);
  /** Ids of the snapshots and instances whose files are being written. */
  const busy = new Set<string>();
  const exclusively = async (ids: readonly string[], work: () => Promise<void>): Promise<void> => {
    if (ids.some((id) => busy.has(id))) throw refused(OTHER_DOWNLOAD);
    for (const id of ids) busy.add(id);
    await work().finally(() => ids.forEach((id) => busy.delete(id)));
  };
  const bases = openBasePlacer(nova, { ...deps, busy, exclusively });

  const findObstacle = async (snapshot: string, instance: string): Promise<string | undefined> => {
    const files = instanceFilesOf(nova, instance);
    const { base, part } = baseFilesOf(nova, snapshot);
    const [problem] = await findProblems(nova);
    if (problem) return problem.says;
    const format = await diskFormatOf(files);
    if (format === undefined) return 'Nova is not creating a disk for this instance';
    if (format !== 'qcow2') return `Nova creates the disk as ${format}`;
    if (await exists(files.disk)) return 'the instance has a disk';
    if (!(await isInside(files.directory, nova.instancesPath))) return 'the directory of the instance is elsewhere';
    if (await exists(base)) return 'Nova has downloaded the snapshot before';
    if (await exists(part)) return OTHER_DOWNLOAD;
    return unused.wasRejected(snapshot) ? 'Nova has not used the disk of an earlier attempt' : undefined;
  };

  const place: Placer['place'] = async (placement, bytes, { signal, onBuilt } = {}) => {
    const { snapshot, instance, original } = placement;
    const { base, part, unfinished: raw } = baseFilesOf(nova, snapshot);
    const { directory, disk, unfinished } = instanceFilesOf(nova, instance);
    const originalPath = original === undefined ? undefined : baseFilesOf(nova, original).base;
    const obstacle = await findObstacle(snapshot, instance);
    if (obstacle !== undefined) throw refused(obstacle);
    await using claim = await claimDownload(part, deps.clock);
    try {
      const paths = { original: originalPath, backingFile: base, raw, disk: unfinished };
      await writeSnapshot(placement, paths, bytes, { signal });
      await checkRaw(raw, { signal });
      await unused.mark(instance, snapshot);
      signal?.throwIfAborted();
      await claim.seal();
      onBuilt?.();
      await claim.opened({ signal });
      // The snapshot comes first: without the disk, Nova creates the same one itself.
      await rename(raw, part);
      await link(unfinished, disk); // unlike rename, this never replaces a disk
    } finally {
      for (const path of [raw, unfinished]) await rm(path, { force: true });
      unused.watch(instance);
    }
    await Promise.all([nova.baseDirectory, directory, nova.instancesPath].map(syncDirectory));
  };

  return {
    ...bases,

    async look({ snapshot, instance, original }) {
      const { base, part } = baseFilesOf(nova, snapshot);
      // Nova does not download an image that it has.
      if (await exists(base)) return { isSpawning: false, disks: [] };
      if (instance !== undefined && (await unused.isPlaced(instance, snapshot)))
        return { isSpawning: false, isPlaced: true, disks: [] };
      if (!busy.has(snapshot)) await removeClaim(part);
      const disks: FoundDisk[] = [];
      for (const disk of await findDisks(nova, instance))
        if ((await unused.snapshotOf(disk.instance)) !== snapshot) disks.push(disk);
      if (instance === undefined) return { isSpawning: false, disks };
      const files = instanceFilesOf(nova, instance);
      const originalPath = original === undefined ? undefined : baseFilesOf(nova, original).base;
      return {
        isSpawning: (await diskFormatOf(files)) !== undefined && !(await exists(files.disk)),
        obstacle: await findObstacle(snapshot, instance),
        originalPath: originalPath !== undefined && (await exists(originalPath)) ? originalPath : undefined,
        disks,
      };
    },

    async setAside(snapshot, { instance, state }) {
      const { directory, disk } = instanceFilesOf(nova, instance);
      if ((await stateOf(disk)) !== state) throw refused('the disk has changed');
      if (await exists(baseFilesOf(nova, snapshot).base)) throw refused('Nova may be using the disk');
      await rename(disk, `${disk}.quarry-stale`);
      await syncDirectory(directory);
    },

    place: (placement, bytes, options) =>
      exclusively([placement.snapshot, placement.instance], () => place(placement, bytes, options)),

    async status() {
      const { instancesPath, baseDirectory } = nova;
      return { instancesPath, baseDirectory, problems: await findProblems(nova) };
    },

    async recover() {
      await removeUnfinished(nova);
      await bases.recover();
      for (const instance of await listInstances(nova)) unused.watch(instance);
    },

    close: async () => void (await Promise.all([unused.close(), bases.close()])),
  };
}
