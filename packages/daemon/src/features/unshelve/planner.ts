import { fixed64k } from '@quarry/content';
import type { ImageRef, Swarm } from '@quarry/content';
import type { GlanceImage, PreparedDisks } from '@quarry/gateway';
import { findGuestView, findManifest, findWhenSigned, type FoundManifest, type ManifestDeps } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import { downloadOf, findObstacle, isStale, maxDiskBytesOf } from './decide.ts';
import type { NovaApi } from './nova-api.ts';
import type { Outlook, Placement, Placer } from './placer/placer.ts';
import { searchInTime } from './run-preparation.ts';

export interface PlannerDeps extends ManifestDeps {
  readonly swarm: ManifestDeps['swarm'] & Pick<Swarm, 'awaitSignature'>;
  readonly placer: Placer;
  /** See `planMsFor`. */
  readonly planMs?: number;
  readonly nova: Pick<NovaApi, 'show'>;
}

/** The client of a download. */
export type Requester = Omit<Parameters<PreparedDisks['plan']>[1], 'signal'>;

export interface Plan {
  readonly image: GlanceImage;
  readonly placement: Placement;
  /** The chunks of the snapshot, as a seeder has signed them. */
  readonly found: FoundManifest;
  /** The original image in Nova's `_base`, if it is there and Glance lets the caller read it. */
  readonly originalPath: string | undefined;
  /** The guest view of the original image, if it has one and Glance lets the caller read the image. */
  readonly view?: FoundManifest | undefined;
}

/** How long peers are asked for the manifest. A daemon that has just started has no peers yet. */
const SEARCH_MS = 1000;

/**
 * Has the placer move away the disks that failed unshelves have left, and returns what Nova's files show afterwards.
 * Rejects if such a disk may still be in the way of this snapshot.
 */
export async function clearStaleDisks(
  { placer, nova, logger }: PlannerDeps,
  image: GlanceImage,
  { caller }: Requester,
  options: Abortable,
): Promise<Outlook> {
  const download = downloadOf(image);
  const outlook = await placer.look(download, options);
  const clearing = outlook.disks.map(async (disk) => {
    const { instance } = disk;
    let isLeftOver: boolean | undefined;
    try {
      isLeftOver = isStale(instance, await nova.show(instance, caller, options), download);
      if (isLeftOver === undefined) throw new Error('the instance that it names has a disk on this host');
      if (!isLeftOver) return false;
      await placer.setAside(image.ref, disk, options);
      logger.warn('moved away a disk that a failed unshelve has left', { audit: true, instance });
      return true;
    } catch (error) {
      if (isLeftOver || instance === download.instance) throw error;
      return false;
    }
  });
  return (await Promise.all(clearing)).includes(true) ? await placer.look(download, options) : outlook;
}

/** Finds out how to prepare the disk that Nova is about to create. Rejects with the reason why that is not possible. */
export async function findPlan(
  deps: PlannerDeps,
  image: GlanceImage,
  { obstacle, originalPath }: Outlook,
  { caller, findAllowed }: Requester,
  options: Abortable,
): Promise<Plan> {
  const { snapshot, instance = '', original } = downloadOf(image);
  if (obstacle !== undefined) throw new Error(obstacle);
  const [details, signed, allowed] = await Promise.all([
    deps.nova.show(instance, caller, options),
    searchInTime(deps, () => findManifest(deps, image, { searchMs: SEARCH_MS, ...options })),
    original === undefined ? undefined : findAllowed(original as ImageRef, options),
  ]);
  const reason = findObstacle(image, details);
  if (reason !== undefined || !details) throw new Error(reason);
  const found = signed ?? (await findWhenSigned(deps, image, options));
  if (!found) throw new Error('no seeder has signed it');
  if (found.manifest.cutter.name !== fixed64k.name) throw new Error('it is compressed');
  if (!allowed && originalPath === undefined)
    throw new Error('its original image is gone, so Nova copies all its data into the disk');
  const { imageBytes, hash } = image;
  const placement = { snapshot, instance, imageBytes, hash, maxDiskBytes: maxDiskBytesOf(details) };
  if (!allowed) return { image, found, placement, originalPath: undefined };
  const view = await searchInTime(deps, () => findGuestView(deps, allowed, { searchMs: 0, ...options })).catch(
    () => undefined,
  );
  return { image, found, placement: { ...placement, original }, originalPath, view };
}
