// Runs the origin conformance tests against the load test's embedded Glance, using the daemon's Glance client.
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { originSuite } from '@quarry/content/conformance';
import { createGlanceOrigin } from '@quarry/origin';
import { serveGlance } from '@quarry/rig';
import { createGlanceClient } from '@quarry/rig/openstack';
import { createLifecycle, systemClock } from '@quarry/runtime';

const token = 'secret';

originSuite('the embedded Glance over HTTP', {
  capabilities: { hasRanges: true, hasHashes: true, isReplaceable: false },
  async create() {
    const storeDirectory = await mkdtemp(join(tmpdir(), 'quarry-embedded-'));
    const lifecycle = createLifecycle();
    const { url } = await serveGlance({ token, storeDirectory }, lifecycle);
    const client = createGlanceClient(url, token);
    const origin = createGlanceOrigin({ clock: systemClock, token: async () => token }, { url });
    return {
      origin,
      put: async (bytes) => imageRef((await client.createImage({ name: 'vm-shelved', diskFormat: 'raw', bytes })).id),
      remove: (ref) => client.delete(ref),
      async dispose() {
        await origin.close();
        await lifecycle.close();
        await rm(storeDirectory, { recursive: true });
      },
    };
  },
});
