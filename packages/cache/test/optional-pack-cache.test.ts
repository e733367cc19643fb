import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { packCacheSuite } from '@quarry/content/conformance';
import { openOptionalCache } from '../src/index.ts';
import { damageChunk, deps, parentDirectory } from './temporary-cache.ts';

const HOUR_MS = 3_600_000;

packCacheSuite('the optional cache on a healthy disk', {
  create: async () => {
    const directory = await mkdtemp(join(parentDirectory(), 'quarry-optional-'));
    const open = () => openOptionalCache({ ...deps, onFault() {} }, { directory, hangMs: HOUR_MS });
    let cache = await open();
    return {
      cache: cache.packs,
      async reopen() {
        await cache.close();
        cache = await open();
        return cache.packs;
      },
      damage: (pack, chunk) => damageChunk(directory, cache.packs, pack, chunk),
      async dispose() {
        await cache.close();
        await rm(directory, { recursive: true, force: true });
      },
    };
  },
  capabilities: { isDurable: true, isDamageable: true },
});
