/** Tells a damaged base file from one that merely differs from a snapshot, so that the operator learns of a bad disk. */
import { digestEquals, UNREADABLE_DIGEST, type ImageRef, type PackDescriptor } from '@quarry/content';
import { findRawImage, getDescriptors, type FoundManifest } from '@quarry/download';
import type { GlanceImage } from '@quarry/gateway';
import { within, type Abortable } from '@quarry/runtime';
import type { FileDigests } from './base-digests.ts';
import { compareDisks, digestsOfRawImage, eachDigest } from './compare-disks.ts';
import type { PreparerDeps } from './preparer-deps.ts';

interface Scan {
  /** `image` is undefined if the base image is retired. */
  readonly backing: { readonly ref: ImageRef; readonly image: GlanceImage | undefined };
  readonly path: string;
  readonly file: FileDigests;
  /** The raw image of the snapshot, whose manifest has the key of a retired private base image. */
  readonly snapshot: FoundManifest;
}

/**
 * Notifies the observer if a scan found unreadable clusters, or clusters that differ from the signed base image. The disk
 * is correct either way, so an unshelve need not wait for this. Never rejects.
 */
export async function reportDamage(deps: PreparerDeps, scan: Scan): Promise<void> {
  const { backing, path, file } = scan;
  try {
    const isDamaged =
      eachDigest(file.digests).some(isUnreadable) ||
      (await within(deps.clock, deps.planMs, undefined, (options) => differsFromSigned(deps, scan, options)));
    if (isDamaged) deps.observer.foundDamagedBase(backing.ref, path);
  } catch (error) {
    deps.logger.debug('cannot compare a base file with its signed image', { image: backing.ref, path, error });
  }
}

function isUnreadable(digest: Uint8Array): boolean {
  return digest[0] === UNREADABLE_DIGEST[0] && digestEquals(digest, UNREADABLE_DIGEST);
}

/** Resolves to false if no seeder has signed the base image's raw image. */
async function differsFromSigned(deps: PreparerDeps, scan: Scan, { signal }: Abortable): Promise<boolean> {
  const manifest = (await findSigned(deps, scan, { signal }))?.manifest;
  if (!manifest) return false;
  const descriptors = await getDescriptors(deps, manifest, { searchMs: 0, signal });
  const signed = digestsOfRawImage(manifest, (pack) => descriptors.get(pack) as PackDescriptor);
  const { data, zeroed } = compareDisks(scan.file.digests, signed);
  return data.length + zeroed.length > 0;
}

async function findSigned(
  deps: PreparerDeps,
  { backing, snapshot: { manifest } }: Scan,
  { signal }: Abortable,
): Promise<FoundManifest | undefined> {
  if (backing.image) return await findRawImage(deps, backing.image, { searchMs: 0, signal });
  const key = manifest.privateBase?.key;
  return key && (await findRawImage(deps, key, { searchMs: 0, secret: key.secret, signal }));
}
