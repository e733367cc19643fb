// Runs the origin conformance tests against the load test's embedded Glance, using the daemon's Glance client.
import { mkdtemp, rm } from 'node:fs/promises';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { originSuite } from '@quarry/content/conformance';
import { createGlanceOrigin } from '@quarry/origin';
import { systemClock } from '@quarry/runtime';
import { createEmbeddedGlance } from '../../packages/storm/src/glance/embedded-glance.ts';
import { createGlanceClient } from '../glance/glance-client.ts';

const token = 'secret';

originSuite('the embedded Glance over HTTP', {
  capabilities: { hasRanges: true, hasHashes: true, isReplaceable: false },
  async create() {
    const storeDirectory = await mkdtemp(join(tmpdir(), 'quarry-embedded-'));
    const options = { token, storeDirectory, readDelayMs: 0, images: [] };
    const { server } = createEmbeddedGlance({ clock: systemClock }, options);
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const client = createGlanceClient(url, token);
    const origin = createGlanceOrigin({ clock: systemClock, token: async () => token }, { url });
    return {
      origin,
      put: async (bytes) => imageRef((await client.createImage({ name: 'vm-shelved', diskFormat: 'raw', bytes })).id),
      remove: (ref) => client.delete(ref),
      async dispose() {
        await origin.close();
        server.closeAllConnections();
        await new Promise((resolve) => server.close(resolve));
        await rm(storeDirectory, { recursive: true });
      },
    };
  },
});
