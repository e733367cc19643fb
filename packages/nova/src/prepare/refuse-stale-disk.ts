import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { GlanceImage } from '@quarry/gateway';
import { NovaError } from '../nova-error.ts';
import { downloadOf, hasShelvedName, isInstanceId, isStale } from './decide.ts';
import type { NovaInstance } from '../nova-api.ts';
import { baseFilesOf, exists, findSuspects, instanceFilesOf } from '../writer/instance-files.ts';
import type { InstanceFiles } from '../writer/instance-files.ts';

/**
 * Stops an unshelve that would boot the stale disk of an earlier, failed unshelve. Nova would then delete the newer
 * snapshot, and its data would be lost. This is the fallback for hosts where no disk writer can move the disk aside.
 *
 * `findInstance` queries the Nova API. If its result is inconclusive, the image's name and properties are the only
 * hints. A user who forges them only blocks their own download.
 * @throws NovaError NOVA_STALE_DISK
 */
export async function refuseStaleDisk(
  image: GlanceImage,
  instancesPath: string,
  findInstance?: (instance: string) => Promise<NovaInstance | undefined>,
): Promise<undefined> {
  const { snapshot, instance: named } = downloadOf(image);
  const isShelved = hasShelvedName(image);
  if (!isInstanceId(snapshot) || !(findInstance || isShelved)) return;
  const findStale = async (): Promise<string | undefined> => {
    if (await exists(baseFilesOf({ baseDirectory: join(instancesPath, '_base') }, snapshot).base)) return undefined;
    for (const instance of await findSuspects({ instancesPath }, named)) {
      const files = instanceFilesOf({ instancesPath }, instance);
      const verdict = await findInstance?.(instance).then(
        (details) => isStale(instance, details, { snapshot, instance: named }),
        () => undefined, // fall back to the image name
      );
      if (verdict ?? (isShelved && instance === named && (await isLeftBefore(files, image)))) return files.directory;
    }
    return undefined;
  };
  const directory = await findStale().catch(() => undefined); // the daemon may not be allowed to read Nova's files
  if (directory === undefined) return;
  throw new NovaError(
    'NOVA_STALE_DISK',
    `a failed unshelve left a stale disk in ${directory}, which Nova would boot instead of snapshot ${snapshot}. If the instance is SHELVED_OFFLOADED, delete the directory and try again`,
    { details: { image: snapshot, directory } },
  );
}

/**
 * Whether the disk was never booted and is older than the image. A newer disk is not stale: it belongs to a running
 * unshelve that is now downloading its base image, an earlier snapshot of the same instance.
 */
async function isLeftBefore({ disk, consoleLog }: InstanceFiles, { createdAtMs }: GlanceImage): Promise<boolean> {
  if (await exists(consoleLog)) return false;
  const { mtimeMs } = await stat(disk);
  return createdAtMs === undefined || mtimeMs < createdAtMs;
}
