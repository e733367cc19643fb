import { publicDomain } from '@quarry/content';
import type { ImageFileDeps } from '@quarry/download';

/**
 * The swarm for a pin that must cause no read of the store. A seeder reads a private image again when a host reports
 * that it finds no source, so this swarm does not report that.
 */
export function sparingStore<Swarm extends Pick<ImageFileDeps['swarm'], 'reportNoSource'>>(swarm: Swarm): Swarm {
  const reportNoSource: Swarm['reportNoSource'] = (record) => {
    if (record.domain === publicDomain) swarm.reportNoSource(record);
  };
  return { ...swarm, reportNoSource };
}
