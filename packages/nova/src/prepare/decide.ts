import type { GlanceImage } from '@quarry/gateway';
import type { NovaInstance } from '../nova-api.ts';
import type { Download } from '../writer/disk-writer.ts';
import { findUnshelveObstacle } from '../unshelve-obstacle.ts';

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** Whether the text is a UUID in lower case, as Nova and Glance write their ids. */
export function isInstanceId(text: string): boolean {
  return UUID.test(text);
}

/** Whether the image has the name that Nova gives the snapshot of a shelve. Users can choose any name. */
export function hasShelvedName({ name }: Pick<GlanceImage, 'name'>): boolean {
  return name.endsWith('-shelved');
}

/** The ids that an image names. Users can set these properties, so they only say where to look. */
export function downloadOf({
  ref,
  instance,
  baseImage,
}: GlanceImage): Download & { readonly baseImage: string | undefined } {
  const asId = (text: string | undefined): string | undefined => (isInstanceId(text ?? '') ? text : undefined);
  return { snapshot: ref, instance: asId(instance), baseImage: baseImage === ref ? undefined : asId(baseImage) };
}

/** Why this host can prepare no disk from this image for this instance, as a clause. Undefined: it can. */
export function findObstacle(image: GlanceImage, instance: NovaInstance | undefined, host: string): string | undefined {
  return findUnshelveObstacle(image.ref, instance, host) ?? findFormatObstacle(image);
}

/** Formats of disks. Nova has its own rules for kernels, ramdisks and CDs. It refuses a VHD. */
const DISK_FORMATS: readonly unknown[] = ['qcow2', 'raw', 'vmdk', 'vdi', 'vhdx'];

/** Why Nova must read this image itself, as a clause. Undefined: its raw image can be its base file. */
export function findFormatObstacle({ diskFormat, isSigned }: GlanceImage): string | undefined {
  if (!DISK_FORMATS.includes(diskFormat)) return `its format is ${diskFormat ?? 'unknown'}`;
  return isSigned ? 'it has a signature, which Nova may verify' : undefined;
}

/** Why this image gets no base file without a disk, as a clause. Undefined: it can get one. */
export function findBaseObstacle(image: GlanceImage): string | undefined {
  // An unshelve gets a prepared disk or the ordinary download. A false name only costs its owner the base file.
  return hasShelvedName(image) ? 'it is the snapshot of a shelved instance' : findFormatObstacle(image);
}

/**
 * Whether a disk of this instance is left from an earlier unshelve, given that Nova has not downloaded the snapshot.
 * Undefined if Nova's answer does not show it: an instance that is only `shelved` still has its disk on some host.
 *
 * An offloaded instance has no disk until Nova has the snapshot from which it is unshelved. If it is not being
 * unshelved, it counts only if the snapshot names it: Nova keeps the snapshot in `_base` now, and will not ask again.
 */
export function isStale(id: string, instance: NovaInstance | undefined, download: Download): boolean | undefined {
  if (!instance || instance.vmState === 'shelved') return undefined;
  if (instance.vmState !== 'shelved_offloaded') return false;
  return instance.taskState === 'spawning' ? instance.image === download.snapshot : id === download.instance;
}
