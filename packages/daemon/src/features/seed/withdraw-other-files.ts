import { imageRef, isOwnRecord, type ImageRecord } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { targetOf } from '../../images/purges.ts';
import type { Base } from '../../node/base.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Disk } from '../../node/open-disk.ts';
import type { Images } from '../../node/open-images.ts';

interface WithdrawParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly cluster: Cluster;
  readonly images: Images;
}

/**
 * Removes a file from every host if this seeder has published it, but its directory's listing now skips it as not a disk
 * image. A file that `what` names stays.
 */
export async function withdrawOtherFiles(
  { base, disk, cluster, images }: WithdrawParts,
  what: readonly string[],
  options: Abortable,
): Promise<void> {
  const { config, logger } = base;
  const isOwn = (record: ImageRecord): boolean => isOwnRecord(disk.signer, record);
  const findSources = (names: readonly string[]) => images.seedSources(names, options).catch(() => []); // seeding and polling report the error
  const named = await findSources(what);
  if (config.origin.kind === 'directory' && what.length > 0) await findSources([]);
  for (const { name, isNotImage } of images.skipped.all()) {
    if (!isNotImage || named.some(({ ref }) => ref === name)) continue;
    const ref = imageRef(name);
    if (!(await disk.catalog.findRecords(ref, options)).some(isOwn)) continue;
    // A purge, unlike a tombstone, needs no hash and also reaches a host that returns weeks later.
    await cluster.swarm
      .issueSetting({ kind: 'purge', target: targetOf(ref) }, options)
      .catch((error: unknown) => logger.error('cannot withdraw a file from the other hosts', { name, error }));
    await images.imageLifecycle.forget(ref, 'purged', isOwn);
    logger.warn('withdrew a file that is not a disk image. Every host could read it, so replace any secret in it', {
      name,
    });
  }
}
