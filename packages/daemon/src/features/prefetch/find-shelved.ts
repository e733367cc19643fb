import type { ImageCatalog } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { isShelvedSnapshot } from '@quarry/pins';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import type { ImageLabels } from '../../images/image-names.ts';
import type { Shelved } from '../../node/connect-shelved.ts';

interface FindShelvedDeps {
  readonly glance: Pick<GlanceOrigin, 'list'> | undefined;
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly labels: Pick<ImageLabels, 'of'>;
  readonly shelved: Pick<Shelved, 'readiness'>;
}

/**
 * Returns the snapshot IDs selected by `--shelved`. Without access to Glance, only this host's images are considered.
 */
export async function findShelved(
  { glance, catalog, labels, shelved }: FindShelvedDeps,
  { signal }: Abortable,
): Promise<readonly string[]> {
  const ids = new Set<string>();
  for await (const image of glance?.list({ signal }) ?? catalog.listRecords({ signal })) {
    const { name } = 'name' in image ? image : labels.of(image.ref);
    if (isShelvedSnapshot({ name, dedupScope: image.dedupScope })) ids.add(image.ref);
  }
  // Skip old snapshots. A long-running cloud has thousands of them, and a prefetch would read them all from the Glance
  // store.
  for (const { image, unready } of (await shelved.readiness())?.forecasts ?? [])
    if (unready?.reason === 'old') ids.delete(image);
  if (ids.size > 0) return [...ids].sort();
  throw new DaemonError(
    'DAEMON_IMAGE_NOT_FOUND',
    'no recent private image has a name matching "*-shelved". Run the command on a seeder',
  );
}
