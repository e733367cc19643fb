import { isRawImage, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, Origin } from '@quarry/content';
import { usableRecords } from '@quarry/download';
import type { Trust } from '@quarry/download';
import type { Abortable } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { DaemonError } from '../../common/daemon-error.ts';
import type { ImageDemand } from '../../images/image-demand.ts';
import type { PopularReport } from './api.ts';
import { rankPopular } from './rank-popular.ts';
import type { RequestedImage } from './rank-popular.ts';

interface PopularDeps {
  readonly self: { readonly role: Role };
  readonly origin: Pick<Origin, 'list'> | undefined;
  readonly demand: Pick<ImageDemand, 'refresh' | 'perDay'>;
  readonly catalog: Pick<ImageCatalog, 'listRecords'>;
  readonly swarm: Pick<QuarrySwarm, 'listRecords'>;
  readonly trust: Trust;
}

/**
 * Finds the most requested images in the cluster. The search starts from the origin's image list rather than from host
 * reports, so that an image ID forged by a host causes no work, and a deleted image does not displace an existing one.
 * A seeder without an origin starts from the files that were seeded.
 * @throws DaemonError DAEMON_BAD_REQUEST on a node; any error from `Origin.list`
 */
export async function findPopular(
  { self, origin, demand, catalog, swarm, trust }: PopularDeps,
  count: number,
  { signal }: Abortable,
): Promise<PopularReport> {
  if (self.role !== 'seeder')
    throw new DaemonError(
      'DAEMON_BAD_REQUEST',
      'a node only knows about its own requests. Run this command on a seeder',
    );
  const { unreachable } = await demand.refresh({ signal });
  const ownRecords = await Array.fromAsync(catalog.listRecords({ signal }));
  const records = Map.groupBy([...ownRecords, ...(await swarm.listRecords({ signal }))], ({ ref }) => ref);
  const requested: RequestedImage[] = [];
  for await (const image of origin?.list({ signal }) ?? seededFiles(records, trust)) {
    const perDay = demand.perDay(image.ref);
    if (perDay === 0) continue;
    const [latest] = usableRecords(records.get(image.ref) ?? [], trust, image);
    requested.push({ ...image, perDay, isSignedAsPublic: latest?.dedupScope === publicScope });
  }
  return { ...rankPopular(requested, count), unreachable };
}

/** Excludes images with a Glance hash, because only Glance knows whether they are still public. */
function seededFiles(records: ReadonlyMap<ImageRef, readonly ImageRecord[]>, trust: Trust) {
  return [...records]
    .flatMap(([ref, ofImage]) => usableRecords(ofImage, trust, { ref }).slice(0, 1))
    .filter(({ ref, hash, dedupScope }) => dedupScope === publicScope && !hash && !isRawImage(ref))
    .map(({ ref, imageBytes }) => ({ ref, name: ref, imageBytes }));
}
