// A node that is killed during a download keeps the data that was durable, and fetches only the remainder after a
// restart.
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { countWrongBytes, createCluster, makeImages, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { uniqueBytes as countUniqueBytes } from '../dedup/unique-chunks.ts';

const KILLS = 2;
/** The download takes two seconds at this rate. */
const RATE_BYTES_PER_SECOND = 6e6;
const BASE_BYTES = 12 * 2 ** 20;

describe('a node killed by SIGKILL', () => {
  let cluster: Cluster;
  let seeder: Member;
  let image: { readonly name: string; readonly path: string };
  let uniqueBytes: number;

  beforeAll(async () => {
    cluster = await createCluster();
    const store = join(cluster.root, 'store');
    const [created] = await makeImages({ dir: store, seed: 7, baseBytes: BASE_BYTES, snapshots: 0 });
    if (!created) throw new Error('no image was generated');
    image = created;
    uniqueBytes = (await countUniqueBytes([], image.path, 'fixed-64k')).bytes;
    seeder = await cluster.startSeeder([store], ['--upload-rate', `${RATE_BYTES_PER_SECOND}B/s`]);
  });
  afterAll(() => cluster?.stop());

  const random = createSeededRandom(Number(process.env.QUARRY_SEED ?? 20_260_102));
  const fractions = Array.from({ length: KILLS }, () => random.next());

  test.for(fractions)(
    'fetches only the missing data after being killed at fraction %f of the download',
    async (fraction) => {
      const name = `victim-${fraction}`;
      const flags = ['--bootstrap', seeder.address];
      const destination = join(cluster.root, name, 'image.qcow2');
      const request = { image: image.name, destination };

      const first = await cluster.startNode(name, flags);
      await new Promise<void>((resolve) => {
        const onProgress = ({ step, doneBytes }: { readonly step: string; readonly doneBytes: number }): void => {
          if (step === 'fetching' && doneBytes >= fraction * uniqueBytes) resolve();
        };
        fetchImage(first.client, request, { onProgress }).then(
          () => resolve(), // the final progress update is not always reported
          () => {}, // expected, because the daemon is killed
        );
      });
      await first.kill();
      const isWhole = (await readdir(join(cluster.root, name))).includes('image.qcow2');
      if (isWhole) expect(await countWrongBytes(image.path, destination)).toBe(0);

      const second = await cluster.startNode(name, flags);
      const keptBytes = (await second.client.call(showStatus)).cache.presentBytes;
      const { bytesBySource } = await fetchImage(second.client, { ...request, overwrite: true });
      expect(await countWrongBytes(image.path, destination)).toBe(0);
      const refetched = bytesBySource.peer + bytesBySource.seeder + bytesBySource.origin;
      expect(refetched).toBeLessThanOrEqual(uniqueBytes - keptBytes + 2 ** 16);
      expect((await readdir(join(cluster.root, name))).filter((file) => file.endsWith('.part'))).toEqual([]);
      await second.process.stop();
    },
  );
});
