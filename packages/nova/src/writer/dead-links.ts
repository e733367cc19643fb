/**
 * Removes symlinks to lazy files that can no longer be read. Nova never downloads an image again while its name exists
 * in `_base`, so a dead link would keep the image unusable.
 */
import { rm } from 'node:fs/promises';
import type { AbandonedLink } from '@quarry/files';
import { lazyHeadPath, lazyInfoPath, lazyPacksPath, lazyRawPath, lazyStatePath } from '@quarry/files/protocol';
import { syncDirectory, type Logger } from '@quarry/runtime';
import { baseFilesOf, exists, findInstancesOn, lazyNameAt, listLazyLinks, ownDirectoryIn } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import { withNovaLock } from './nova-locks.ts';
import { refused, type LazyLink } from './disk-writer.ts';

/** See `DiskWriter.abandonLink`. */
export async function abandonLink(
  nova: NovaPaths,
  logger: Logger,
  { image, lazyName, isReplaceable }: LazyLink & { readonly isReplaceable: boolean },
): Promise<AbandonedLink> {
  const { base: path } = baseFilesOf(nova, image);
  const abandoned = await withNovaLock(nova, path, async () => {
    const isUsed = (await findInstancesOn(nova, path, { countsUnreadable: true })).length > 0;
    if (isReplaceable || !isUsed) await removeLink(nova, logger, { path, name: lazyName });
    return { path, isUsed };
  });
  if (!abandoned) throw refused("Nova is using the image's base file");
  return abandoned;
}

/**
 * See `DiskWriter.removeDeadLinks`. A link that has neither a state file nor a complete file is dead, because the
 * daemon saves the state before the link is created and removes the state only after the link is gone.
 */
export async function removeDeadLinks(nova: NovaPaths, logger: Logger): Promise<void> {
  const directory = ownDirectoryIn(nova.baseDirectory);
  for (const link of await listLazyLinks(nova.baseDirectory)) {
    const { name } = link;
    if ((await exists(lazyStatePath(directory, name))) || (await exists(lazyRawPath(directory, name)))) continue;
    await removeLink(nova, logger, link);
    // Remove these files too, so that running guests receive an error instead of waiting for data that will never
    // arrive.
    for (const pathOf of [lazyInfoPath, lazyHeadPath, lazyPacksPath])
      await rm(pathOf(directory, name), { force: true });
  }
}

async function removeLink(nova: NovaPaths, logger: Logger, { path, name }: { path: string; name: string }) {
  if ((await lazyNameAt(path)) !== name) return;
  await rm(path, { force: true });
  await syncDirectory(nova.baseDirectory);
  logger.warn('removed the link to a lazy file that cannot be completed; Nova will download the image again', { path });
}
