import { publicScope } from '@quarry/content';
import type { ImageFileDeps } from '@quarry/download';

/**
 * The swarm for a pin. A seeder reads an image again when a host reports that it finds no source. No download waits for
 * a pin, so that read takes its turn. With `isPublicOnly`, a private image is not reported, and causes no read.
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
