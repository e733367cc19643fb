import { publicScope } from '@quarry/content';
import type { ImageFileDeps } from '@quarry/download';

/**
 * Wraps the swarm for use by pins. A no-source report makes a seeder read the image from the origin again. Nova is not
 * waiting for a pin, so the wrapper marks each report as a prefetch, and the seeder queues the read. With
 * `isPublicOnly`, private images are never reported.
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
