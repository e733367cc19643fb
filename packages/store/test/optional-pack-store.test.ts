import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { packStoreSuite } from '@quarry/content/conformance';
import { openOptionalStore } from '../src/index.ts';
import { damageChunk, deps, parentDirectory } from './temporary-store.ts';

const HOUR_MS = 3_600_000;

packStoreSuite('the optional store, while its disk works', {
  create: async () => {
    const directory = await mkdtemp(join(parentDirectory(), 'quarry-optional-'));
    const open = () => openOptionalStore({ ...deps, onFault() {} }, { directory, hangMs: HOUR_MS });
    let store = await open();
    return {
      store: store.packs,
      async reopen() {
        await store.close();
        store = await open();
        return store.packs;
      },
      damage: (pack, chunk) => damageChunk(directory, store.packs, pack, chunk),
      async dispose() {
        await store.close();
        await rm(directory, { recursive: true, force: true });
      },
    };
  },
  capabilities: { isDurable: true, isDamageable: true },
});
