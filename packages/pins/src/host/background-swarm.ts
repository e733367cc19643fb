import { publicScope } from '@quarry/content';
import type { ImageFileDeps } from '@quarry/download';

/**
 * Wraps the swarm for use by pins. When a host reports that it cannot find a source, a seeder reads the image again. No
 * download is waiting for a pin, so the report is marked as a prefetch and the seeder queues that read. With
 * `isPublicOnly`, private images are not reported and therefore cause no read.
 */
export function backgroundSwarm<Swarm extends Pick<ImageFileDeps['swarm'], 'reportNoSource'>>(
  swarm: Swarm,
  { isPublicOnly }: { readonly isPublicOnly: boolean },
): Swarm {
  const reportNoSource: Swarm['reportNoSource'] = (record) => {
    if (!isPublicOnly || record.dedupScope === publicScope) swarm.reportNoSource(record, { isPrefetch: true });
  };
  return { ...swarm, reportNoSource };
}
