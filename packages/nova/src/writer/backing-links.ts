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
import { watch, type FSWatcher } from 'node:fs';
import { readdir, readlink, rename, rm, stat, symlink, utimes } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { createSemaphore, errorCode, type Clock, type Logger } from '@quarry/runtime';
import { exists, ignoreMissing, instanceFilesOf, isBackedBy } from './instance-files.ts';
import type { InstanceFiles, NovaPaths } from './instance-files.ts';

const LINK_NAME = /^[0-9a-f]{40}_[0-9a-f-]{36}$/;
/** A base file that was touched more recently is left alone, because the cache verifies its files after a change. */
const TOUCH_AFTER_MS = 10 * 60_000;

/** Starts with the base file's name, by which `findInstancesOn` finds the disk. Nova's cache manager ages such names. */
export function newLinkName(base: string): string {
  return `${basename(base)}_${randomUUID()}`;
}

/** Deletes the instance's links that no disk needs. A link must be created after its disk's header is written. */
export async function removeUnusedLinks({ directory, unfinished, disk }: InstanceFiles): Promise<void> {
  for (const name of await listLinks(directory)) {
    // A disk receives its final name before it loses its temporary one, so check in this order.
    if ((await isBackedBy(unfinished, name)) || (await isBackedBy(disk, name))) continue;
    await rm(join(directory, name), { force: true });
  }
}

/** Returns the file in `_base` that an instance's prepared disk is linked to, as the disk writer sees it. */
export async function findBackingFile(nova: NovaPaths, instance: string): Promise<string> {
  const link = await findLink(instanceFilesOf(nova, instance));
  if (link === undefined) throw new Error('the link to the backing file is missing');
  return join(nova.baseDirectory, basename(await readlink(link)));
}

/**
 * Marks a base file as used, as Nova does. Nova's cache manager does not recognize a link's name, so it would delete a
 * base file that is old enough. libvirt may have changed the file's owner, which leaves only `keepBacking`.
 */
export async function touchBaseFile(base: string, clock: Clock): Promise<void> {
  const now = new Date(clock.wallMs());
  const found = await stat(base).catch(ignoreMissing);
  if (!found || found.mtimeMs > now.getTime() - TOUCH_AFTER_MS) return;
  await utimes(base, now, now).catch((error: unknown) => {
    if (errorCode(error) !== 'EPERM' && errorCode(error) !== 'EACCES') ignoreMissing(error);
  });
}

/**
 * Until the result is disposed, redirects the disk's link to `spare` as soon as `base` is deleted. `spare` is the
 * snapshot's base file, which gives the disk the same contents. Nova then continues as it does without Quarry: it
 * downloads the base image again or flattens the disk.
 */
export function keepBacking(
  files: InstanceFiles,
  { base, spare }: { readonly base: string; readonly spare: string },
  logger: Logger,
): AsyncDisposable {
  const serial = createSemaphore(1);
  const redirect = async (): Promise<void> => {
    const link = (await exists(base)) ? undefined : await findLink(files);
    if (link === undefined) return;
    const target = await readlink(link);
    if (basename(target) === basename(spare)) return;
    const temporary = join(files.directory, newLinkName(base));
    await symlink(join(dirname(target), basename(spare)), temporary);
    await rename(temporary, link);
    logger.warn('Nova deleted a base file during an unshelve, so it rebuilds the prepared disk', { path: base });
  };
  const warn = (error: unknown): void => logger.warn('cannot protect the base file of a disk', { path: base, error });
  const check = (): void => void serial.run(redirect).catch(warn);
  let watcher: FSWatcher | undefined;
  try {
    watcher = watch(dirname(base), (_, name) => name === basename(base) && check()).on('error', warn);
  } catch (error) {
    warn(error);
  }
  check();
  return {
    async [Symbol.asyncDispose]() {
      watcher?.close();
      await serial.run(async () => {});
    },
  };
}

async function findLink({ directory, disk }: InstanceFiles): Promise<string | undefined> {
  for (const name of await listLinks(directory)) if (await isBackedBy(disk, name)) return join(directory, name);
  return undefined;
}

async function listLinks(directory: string): Promise<readonly string[]> {
  return ((await readdir(directory).catch(ignoreMissing)) ?? []).filter((name) => LINK_NAME.test(name));
}
