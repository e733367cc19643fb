import { join } from 'node:path';
import { isInstanceId } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { DaemonError } from '../../common/daemon-error.ts';
import { downloadOf } from './decide.ts';
import { baseFilesOf, exists, instanceFilesOf } from './placer/instance-files.ts';

/**
 * Stops an unshelve that would start the disk of an earlier, failed one, after which Nova would delete the newer
 * snapshot. This is for hosts on which the placer cannot move that disk. Without Nova's API the image's name and
 * properties are the only hints; a user who forges them only stops her own download.
 * @throws DaemonError DAEMON_STALE_DISK
 */
export async function refuseStaleDisk(image: GlanceImage, instancesPath: string): Promise<undefined> {
  const { snapshot, instance } = downloadOf(image);
  if (instance === undefined || !isInstanceId(snapshot) || !image.name.endsWith('-shelved')) return;
  const { directory, disk, consoleLog } = instanceFilesOf({ instancesPath }, instance);
  const { base } = baseFilesOf({ baseDirectory: join(instancesPath, '_base') }, snapshot);
  // A daemon that may not read Nova's directories finds no disk.
  const [hasDisk, wasStarted, isDownloaded] = await Promise.all(
    [disk, consoleLog, base].map((path) => exists(path).catch(() => false)),
  );
  if (!hasDisk || wasStarted || isDownloaded) return;
  throw new DaemonError(
    'DAEMON_STALE_DISK',
    `a failed unshelve has left ${disk}, and Nova would start it instead of snapshot ${snapshot}. If the instance is SHELVED_OFFLOADED, delete ${directory} and unshelve it again`,
    { details: { image: snapshot, instance } },
  );
}
