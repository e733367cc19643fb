/**
 * The Nova API does not report an instance's base image during an unshelve, so the disk writer cannot verify the
 * daemon's choice of a backing file. However, in an unshelve Nova rebases the disk onto the base image from its own
 * database before the guest starts. The disk writer therefore confirms with Nova that the current action is an unshelve.
 * `backing-links.ts` covers an unshelve that fails before the rebase.
 */
import { stat, symlink } from 'node:fs/promises';
import { join, relative } from 'node:path';
import { isCodedError, messageOf, within, type AbortOptions, type Clock } from '@quarry/runtime';
import { NOVA_TIMEOUT_MS, type NovaApi, type NovaInstance } from '../nova-api.ts';
import { isNovaBusy } from '../nova-error.ts';
import { findUnshelveObstacle, maxDiskBytesOf } from '../unshelve-obstacle.ts';
import { newLinkName } from './backing-links.ts';
import { baseFilesOf, exists, instanceFilesOf, readDiskInfo, type NovaPaths } from './instance-files.ts';
import { refused, type NewDisk, type Placement, type PlaceOptions, type Unconfirmed } from './disk-writer.ts';
import type { UnusedDisks } from './unused-disks.ts';
import { writeDisk, type DiskFileDeps } from './write-disk.ts';

export interface DiskDeps extends DiskFileDeps {
  readonly nova: NovaPaths;
  readonly api: Pick<NovaApi, 'show'>;
  readonly clock: Clock;
  readonly unused: UnusedDisks;
}

interface DiskPlacement extends Placement {
  readonly disk: NewDisk;
  /** This host's name in Nova's own configuration. */
  readonly host: string;
  /** See `NovaConfig.preallocates`. */
  readonly isPreallocated: boolean;
}

/**
 * Writes and verifies the disk under its temporary (`unfinished`) name and creates its marker file. The backing file can only be a
 * raw file in `_base`, and is linked under the path that Nova uses. If this function rejects, or resolves to
 * `Unconfirmed`, the caller must delete the file.
 * @throws the same errors as `writeDisk`
 */
export async function buildDisk(
  deps: DiskDeps,
  placement: DiskPlacement,
  options: PlaceOptions,
): Promise<Unconfirmed | undefined> {
  const { nova, unused } = deps;
  const { image: snapshot, rawBytes, disk, isPreallocated } = placement;
  const files = instanceFilesOf(nova, disk.instance);
  const info = await readDiskInfo(files);
  if (!info) throw refused('Nova is not creating a disk for this instance');
  const base = disk.baseImage === undefined ? undefined : baseFilesOf(nova, disk.baseImage).base;
  const inNova = (path: string): string => join(info.instancesPath, relative(nova.instancesPath, path));
  const link = base && { path: join(files.directory, newLinkName(base)), target: inNova(base) };
  const backingFile = link && inNova(link.path);
  // Nova creates `disk.info` with the same mode as qemu-img uses for a disk, so it reflects Nova's umask and group.
  const permissions = await stat(files.info);
  const file = { path: files.unfinished, virtualBytes: rawBytes, backingFile, permissions, isPreallocated };
  if (await writeDisk(deps, file, disk, options)) options.onCloned?.();
  // Query Nova only after the last byte is written. Otherwise a compromised daemon could pass the check and then
  // withhold the last byte until Nova has moved on to an action that does not rebase the disk.
  const unconfirmed = base === undefined ? undefined : await confirmUnshelve(deps, placement, options);
  if (unconfirmed) return unconfirmed;
  if (base !== undefined && !(await exists(base))) throw refused('Nova has deleted the base image from _base');
  if (link) await symlink(link.target, link.path);
  await unused.mark(disk.instance, { snapshot, baseImage: disk.baseImage });
  return undefined;
}

/**
 * Confirms with the Nova API that this disk is for an unshelve on this host and fits the flavor, and throws
 * WRITER_REFUSED if not. Resolves to the reason if the API cannot be queried.
 */
async function confirmUnshelve(
  { api, clock, logger }: DiskDeps,
  { image, rawBytes, host, tokens = {}, disk: { instance } }: DiskPlacement,
  { signal }: AbortOptions,
): Promise<Unconfirmed | undefined> {
  let details: NovaInstance | undefined;
  try {
    details = await within(clock, NOVA_TIMEOUT_MS, signal, (timed) => api.show(instance, { headers: tokens }, timed));
  } catch (error) {
    signal?.throwIfAborted();
    logger.warn('cannot query the Nova API, so Nova creates the disk itself', { instance, image, error });
    return { kind: kindOf(error), reason: messageOf(error) };
  }
  const obstacle = findUnshelveObstacle(image, details, host);
  if (obstacle !== undefined) throw refused(obstacle);
  if (details && rawBytes > maxDiskBytesOf(details))
    throw refused("the snapshot's disk is larger than the flavor's root disk");
  return undefined;
}

function kindOf(error: unknown): Unconfirmed['kind'] {
  if (isCodedError(error) && error.details.status === 401) return 'token';
  return isNovaBusy(error) ? 'busy' : 'other';
}
