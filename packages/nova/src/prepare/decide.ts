import type { GlanceImage } from '@quarry/gateway';
import type { NovaInstance } from '../nova-api.ts';
import type { Download } from '../writer/disk-writer.ts';
import { findUnshelveObstacle } from '../unshelve-obstacle.ts';

const UUID = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** Whether the text is a lowercase UUID, the format of Nova and Glance IDs. */
export function isInstanceId(text: string): boolean {
  return UUID.test(text);
}

/**
 * Whether the image is named the way Nova names a shelve snapshot. This is only a hint, because users can choose any
 * name.
 */
export function hasShelvedName({ name }: Pick<GlanceImage, 'name'>): boolean {
  return name.endsWith('-shelved');
}

/**
 * Extracts the instance and base image IDs from an image's properties. Users can set these properties, so the IDs only
 * indicate where to look and prove nothing.
 */
export function downloadOf({
  ref,
  instance,
  baseImage,
}: GlanceImage): Download & { readonly baseImage: string | undefined } {
  const asId = (text: string | undefined): string | undefined => (isInstanceId(text ?? '') ? text : undefined);
  return { snapshot: ref, instance: asId(instance), baseImage: baseImage === ref ? undefined : asId(baseImage) };
}

/**
 * Returns a clause that explains why this host cannot prepare a disk from this image for this instance, or undefined if
 * it can.
 */
export function findObstacle(image: GlanceImage, instance: NovaInstance | undefined, host: string): string | undefined {
  return findUnshelveObstacle(image.ref, instance, host) ?? findFormatObstacle(image);
}

/** The supported disk formats. Nova has its own rules for kernels, ramdisks and CD images, and it rejects VHD. */
const DISK_FORMATS: readonly unknown[] = ['qcow2', 'raw', 'vmdk', 'vdi', 'vhdx'];

/**
 * Returns a clause that explains why Nova must read this image itself, or undefined if the raw image can serve as its
 * base file.
 */
export function findFormatObstacle({ diskFormat, isSigned }: GlanceImage): string | undefined {
  if (!DISK_FORMATS.includes(diskFormat)) return `the image's format is ${diskFormat ?? 'unknown'}`;
  return isSigned ? 'the image has a signature, which Nova may verify' : undefined;
}

/**
 * Returns a clause that explains why Quarry cannot provide a base file on its own (without a disk) for this image, or
 * undefined if it can.
 */
export function findBaseObstacle(image: GlanceImage): string | undefined {
  // Exclude shelve snapshots, because an unshelve uses either a prepared disk or the ordinary download. Relying on the
  // name is safe: a misleading name only means that Nova downloads that image as usual.
  return hasShelvedName(image) ? 'the image is the snapshot of a shelved instance' : findFormatObstacle(image);
}

/**
 * Whether an existing disk of this instance is left over from an earlier unshelve, given that Nova has not downloaded
 * the snapshot yet. Returns undefined if Nova's response is inconclusive: an instance that is `shelved` but not
 * offloaded still has its disk on some host.
 *
 * An offloaded instance has no valid disk until Nova has downloaded its snapshot. If the instance is not being
 * unshelved right now, its disk counts as stale only if this snapshot refers to it. This is the last chance to detect
 * that disk, because Nova is about to store the snapshot in `_base` and will not request it again.
 */
export function isStale(id: string, instance: NovaInstance | undefined, download: Download): boolean | undefined {
  if (!instance || instance.vmState === 'shelved') return undefined;
  if (instance.vmState !== 'shelved_offloaded') return false;
  return instance.taskState === 'spawning' ? instance.image === download.snapshot : id === download.instance;
}
