/**
 * Until Nova rebases it, a prepared disk reaches its base file through a symlink with a unique name.
 *
 * The user and the daemon choose that base file, and only Nova's rebase corrects a wrong choice. When Nova migrates a
 * disk, it downloads the instance's own image into `_base` under the name of the disk's backing file. If a failed
 * unshelve's disk were booted and migrated with a base file's real name, other projects would then boot the wrong image.
 *
 * qemu-img resolves symlinks when it compares the old and new backing files, so Nova's rebase still reads no data.
 */
import { randomUUID } from 'node:crypto';
import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { ignoreMissing, isBackedBy, type InstanceFiles } from './instance-files.ts';

const LINK_NAME = /^[0-9a-f]{40}_[0-9a-f-]{36}$/;

/** Starts with the base file's name, by which `findInstancesOn` finds the disk. Nova's cache manager ages such names. */
export function newLinkName(base: string): string {
  return `${basename(base)}_${randomUUID()}`;
}

/** Deletes the instance's links that no disk needs. A link must be created after its disk's header is written. */
export async function removeUnusedLinks({ directory, unfinished, disk }: InstanceFiles): Promise<void> {
  const names = (await readdir(directory).catch(ignoreMissing)) ?? [];
  for (const name of names.filter((each) => LINK_NAME.test(each))) {
    // A disk receives its final name before it loses its temporary one, so check in this order.
    if ((await isBackedBy(unfinished, name)) || (await isBackedBy(disk, name))) continue;
    await rm(join(directory, name), { force: true });
  }
}
