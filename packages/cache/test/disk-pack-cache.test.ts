import { packCacheSuite } from '@quarry/content/conformance';
import { damageChunk, temporaryCache } from './temporary-cache.ts';

packCacheSuite('the disk pack cache', {
  create: async () => {
    const temporary = await temporaryCache();
    return {
      cache: temporary.cache.packs,
      reopen: async () => (await temporary.reopen()).packs,
      damage: (pack, chunk) => damageChunk(temporary.directory, temporary.cache.packs, pack, chunk),
      dispose: () => temporary.dispose(),
    };
  },
  capabilities: { isDurable: true, isDamageable: true },
});
