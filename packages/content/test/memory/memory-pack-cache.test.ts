import { packCacheSuite } from '@quarry/content/conformance';
import { createMemoryPackCache } from '@quarry/content/memory';

const create = async () => {
  const cache = createMemoryPackCache();
  return { cache, dispose: () => cache.close() };
};
packCacheSuite('in-memory pack cache', { create, capabilities: { isDurable: false, isDamageable: false } });
