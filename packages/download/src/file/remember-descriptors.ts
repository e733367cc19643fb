import type { PackDescriptor, PackId } from '@quarry/content';
import type { ImageFileDeps } from './file-port.ts';

type FileSwarm = ImageFileDeps['swarm'];

/**
 * Memoizes descriptors received from peers. Otherwise, every read would download them again while the cache is unable
 * to store them.
 */
export function rememberDescriptors(swarm: FileSwarm): FileSwarm {
  const received = new Map<PackId, PackDescriptor>();
  return {
    fetch: (wants, options) => swarm.fetch(wants, options),
    reportNoSource: (record, options) => swarm.reportNoSource(record, options),
    async findDescriptor(pack, options) {
      const descriptor = received.get(pack) ?? (await swarm.findDescriptor(pack, options));
      if (descriptor) received.set(pack, descriptor);
      return descriptor;
    },
  };
}
