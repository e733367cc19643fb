import type { ImageCatalog } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { isShelvedSnapshot } from '@quarry/pins';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import type { Purges } from '../../images/purges.ts';
import type { Shelved } from '../../node/connect-shelved.ts';

interface FindShelvedDeps {
  readonly glance: Pick<GlanceOrigin, 'listMetadata'> | undefined;
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly shelved: Pick<Shelved, 'readiness'>;
  readonly purges: Pick<Purges, 'isErased'>;
}

/**
 * Returns the snapshot IDs selected by `--shelved`, which omits erased ones. Without access to Glance, only this host's images are considered.
 */
export async function findShelved(
  { glance, catalog, labels, shelved, purges }: FindShelvedDeps,
  { signal }: Abortable,
): Promise<readonly string[]> {
  const ids = new Set<string>();
  if (glance) {
    for await (const { metadata, image } of glance.listMetadata({ signal }))
      if (image?.imageBytes && isShelvedSnapshot(metadata) && !purges.isErased(metadata)) ids.add(image.ref);
  } else {
    for await (const { ref, dedupScope } of catalog.listRecords({ signal }))
      if (isShelvedSnapshot({ name: labels.of(ref).name, dedupScope })) ids.add(ref);
  }
  // Skip old snapshots. A long-running cloud has thousands of them, and a prefetch would read them all from the Glance
  // store.
  for (const { image, unready, isRecent } of (await shelved.readiness())?.forecasts ?? [])
    if (unready && !isRecent) ids.delete(image);
  if (ids.size > 0) return [...ids].sort();
  throw new DaemonError(
    'DAEMON_IMAGE_NOT_FOUND',
    'no recent private image has a name matching "*-shelved". Run the command on a seeder',
  );
}
