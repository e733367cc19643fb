// Runs the `Origin` conformance tests against all origins. test/integration/glance-origin.test.ts uses a real Glance.
import { rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { originSuite, type OriginSubject } from '@quarry/content/conformance';
import { systemClock } from '@quarry/runtime';
import { createDirectoryOrigin, createGlanceOrigin } from '../src/index.ts';
import { createGlanceLike, glanceId } from './support/glance-like.ts';
import { startHttpServer } from './support/http-server.ts';
import { makeScratchDirectory } from './support/scratch.ts';

const deps = { clock: systemClock };

/** Puts a complete file in place with an atomic rename, as an operator should. */
async function place(directory: string, name: string, bytes: Uint8Array): Promise<void> {
  await writeFile(join(directory, '.part'), bytes);
  await rename(join(directory, '.part'), join(directory, name));
}

originSuite('directory origin', {
  capabilities: { hasRanges: true, hasHashes: false, isReplaceable: true },
  async create(): Promise<OriginSubject> {
    const scratch = await makeScratchDirectory();
    const origin = createDirectoryOrigin(deps, { directory: scratch.path });
    let count = 0;
    return {
      origin,
      async put(bytes) {
        const name = `debian ${(count += 1)} ü.qcow2`;
        await place(scratch.path, name, bytes);
        return imageRef(name);
      },
      remove: (ref) => rm(join(scratch.path, ref)),
      replace: (ref, bytes) => place(scratch.path, ref, bytes),
      async dispose() {
        await origin.close();
        await scratch.remove();
      },
    };
  },
});

for (const ranges of ['supports', 'rejects', 'ignores'] as const) {
  const hasRanges = ranges === 'supports';
  originSuite(`Glance origin with a server that ${ranges} ranges`, {
    capabilities: { hasRanges, hasHashes: true, isReplaceable: true },
    async create(): Promise<OriginSubject> {
      const glance = createGlanceLike({ hasRanges });
      const server = await startHttpServer((request, response) => {
        if (ranges === 'ignores') delete request.headers.range;
        glance.answer(request, response);
      });
      const origin = createGlanceOrigin(deps, { url: server.url });
      return {
        origin,
        async put(bytes) {
          const id = glanceId(glance.images.size + 1);
          glance.images.set(id, bytes);
          return imageRef(id);
        },
        remove: async (ref) => void glance.images.delete(ref),
        replace: async (ref, bytes) => void glance.images.set(ref, bytes),
        async dispose() {
          await origin.close();
          await server.close();
        },
      };
    },
  });
}
