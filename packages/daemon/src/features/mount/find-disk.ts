/** Finds the raw form of an image for `quarry mount`, or the reason why there is none. */
import { findFormats, fixed64k, imageKeyOf, isVhdFooter, SIGNATURE_BYTES } from '@quarry/content';
import { VHD_FOOTER_BYTES, viewedImageKey, type ImageRef } from '@quarry/content';
import { findGuestView, findImage, openImageFile, retryUntilFound } from '@quarry/download';
import type { FindImageDeps, FoundManifest, ImageFileDeps } from '@quarry/download';
import { errorCode, messageOf, printable, type Abortable } from '@quarry/runtime';
import * as v from 'valibot';
import { DaemonError } from '../../common/daemon-error.ts';
import { requestFromEach } from '../../common/timeouts.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Disk } from '../../node/open-disk.ts';
import type { Images } from '../../node/open-images.ts';

export type FindDiskDeps = FindImageDeps &
  ImageFileDeps &
  Pick<Disk & Cluster & Images, 'self' | 'swarm' | 'trustsPeer' | 'viewMaker'>;

/** `format` is the one that the origin declares. */
type SignedImage = FoundManifest & { readonly format: string | undefined };

/** A daemon that has just started has no peers yet. */
const SEARCH_MS = 4000;
const SEEDER_STALL_MS = 60_000;

const querySchema = v.object({ image: v.string(), manifest: v.string() });
const reportSchema = v.object({ obstacle: v.nullable(v.string()) });

/** The report `view`. A peer proves with the id of the manifest that it may know a private image. */
export function reportView({ self, viewMaker }: Pick<FindDiskDeps, 'self' | 'viewMaker'>, query: unknown): unknown {
  if (self.role !== 'seeder' || !v.is(querySchema, query)) return undefined;
  if (!viewMaker) return { obstacle: 'seeder.guestViews is off' };
  return { obstacle: viewMaker.obstacleOf(query.image as ImageRef, query.manifest) };
}

/** @throws DaemonError DAEMON_DISK_NOT_FOUND, DAEMON_IMAGE_NOT_FOUND; ImageError */
export async function findDisk(node: FindDiskDeps, ref: ImageRef, { signal }: Abortable): Promise<FoundManifest> {
  const { found, described, reason } = await findImage(node, ref, { signal, searchMs: SEARCH_MS });
  const inOrigin = described && imageKeyOf(described);
  const key = inOrigin ?? (found && viewedImageKey(found.record));
  if (!key) throw reason;
  const domain = inOrigin ? described.domain : found?.record.domain;
  let image = found;
  const findViewOrObstacle = async (): Promise<FoundManifest | string | undefined> => {
    const view = await findGuestView(node, { ...key, domain }, { signal, searchMs: 0 });
    if (view) return view;
    if (image) return await findObstacle(node, image, { signal });
    try {
      await node.swarm.awaitSignature(key, { signal, stallMs: SEEDER_STALL_MS, awaitsView: true });
    } catch (error) {
      if (errorCode(error) === 'SWARM_NOT_SIGNED') return messageOf(error);
      throw error;
    }
    image = (await findImage(node, ref, { signal, searchMs: SEARCH_MS, described })).found;
    return image && (await findViewOrObstacle());
  };
  const result = await retryUntilFound(node, findViewOrObstacle, { signal, searchMs: SEARCH_MS });
  if (typeof result === 'object') return result;
  if (image && (await isRawDisk(node, { ...image, format: described?.format }, { signal }))) return image;
  const details = { image: ref };
  if (result !== undefined) {
    const message = `cannot show image ${ref} as a disk: ${result}. "quarry fetch" gets the file as it is`;
    throw new DaemonError('DAEMON_DISK_NOT_FOUND', message, { details });
  }
  const message = `no connected seeder has the raw form of image ${ref} yet. A conversion can take minutes: try again when the seeder's log has "guest view published"`;
  throw new DaemonError('DAEMON_IMAGE_NOT_FOUND', message, { details, canRetry: true });
}

/** Why the seeders have made no view. Undefined if one of them still works on it, or if none answers. */
async function findObstacle(node: FindDiskDeps, { record }: FoundManifest, { signal }: Abortable) {
  const { swarm, clock, logger } = node;
  const query = { image: record.ref, manifest: record.manifest };
  const reports = [reportView(node, query)];
  await requestFromEach(
    swarm.members().filter(({ peer }) => node.trustsPeer(peer)),
    { clock, signal },
    async ({ peer }, options) => void reports.push(await swarm.requestReport(peer, 'view', query, options)),
    ({ peer }, error) => logger.debug('a seeder did not report on a guest view', { peer, code: errorCode(error) }),
  );
  const obstacles = new Set(reports.filter((report) => v.is(reportSchema, report)).map(({ obstacle }) => obstacle));
  return obstacles.size === 0 || obstacles.has(null) ? undefined : printable([...obstacles].join('; '));
}

/** A raw disk or an ISO needs no conversion, so it can stand in for a missing guest view. */
export async function isRawDisk(node: ImageFileDeps, image: SignedImage, options: Abortable): Promise<boolean> {
  const { imageBytes, cutter } = image.manifest;
  const isRaw = (format = 'raw'): boolean => format === 'raw' || format === 'iso';
  if (!isRaw(image.format) || imageBytes < VHD_FOOTER_BYTES) return false;
  await using file = openImageFile(node, image);
  const read = async (from: number, to: number): Promise<Buffer> =>
    Buffer.concat(await Array.fromAsync(file.read([{ from, to }], options)));
  const formats = findFormats(await read(0, Math.min(imageBytes, SIGNATURE_BYTES)));
  if (!formats.every(isRaw)) return false;
  if (image.format !== undefined) return true;
  // A VHD of fixed size that was truncated has lost its footer, and looks like a raw disk.
  if (/[.]vhd$/i.test(image.record.ref)) return false;
  // The seeder has chosen fixed chunks if it has found a partition table or a file system.
  const isDisk = formats.includes('iso') || cutter.name === fixed64k.name || image.record.ref.endsWith('.raw');
  return isDisk && !isVhdFooter(await read(imageBytes - VHD_FOOTER_BYTES, imageBytes));
}
