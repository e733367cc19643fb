import { join } from 'node:path';
import { countWrongBytes, createCluster, makeImages, runInProcess, type Cluster, type Member } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { DaemonStatus } from '../../packages/daemon/src/common/call-types.ts';
import { fetchImage, type FetchToFileReport } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { changeLimits, showStatus } from '../../packages/daemon/src/control/control-api.ts';

describe('seeder shutdown on SIGTERM during downloads', () => {
  let cluster: Cluster;
  let seeder: Member;
  let image: { readonly name: string; readonly path: string };
  let fetches: readonly Promise<FetchToFileReport>[];

  /**
   * Starts throttled downloads of an 8 MiB image on two nodes. The test lifts the limit once it has seen the seeder
   * wait.
   */
  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    const store = join(cluster.root, 'store');
    const [base] = await makeImages({ dir: store, seed: 7, baseBytes: 8 * 2 ** 20, snapshots: 0 });
    if (!base) throw new Error('no image was created');
    image = base;
    seeder = await cluster.startSeeder([store], ['--upload-rate', '100kB/s', '--drain', '5m'], { hasOwnProcess: true });
    const flags = ['--bootstrap', seeder.address];
    const nodes = await Promise.all(['node-a', 'node-b'].map((name) => cluster.startNode(name, flags)));
    const begun = nodes.map(() => Promise.withResolvers<void>());
    fetches = nodes.map(({ client, directory }, i) =>
      fetchImage(
        client,
        { image: image.name, destination: join(directory, 'image.qcow2') },
        {
          onProgress: ({ step, doneBytes }) => (step === 'fetching' && doneBytes > 0 ? begun[i]?.resolve() : undefined),
        },
      ),
    );
    for (const fetch of fetches) fetch.catch(() => {});
    await Promise.all(begun.map(({ promise }) => promise));
  });
  afterAll(() => cluster.stop());

  test('reports what it is waiting for, and exits only when the nodes can finish their downloads without it', async () => {
    seeder.process.signal('SIGTERM');
    let status: DaemonStatus;
    do {
      await systemClock.sleep(20);
      status = await seeder.client.call(showStatus);
    } while (!status.leaving);
    expect(status.leaving.mayLeave).toBe(false);
    const { out } = await runInProcess(['status', '--socket', join(seeder.directory, 'control.sock')]);
    expect(out.replaceAll(/\s+/g, ' ')).toMatch(/other hosts have its chunks: \d+ nodes? still need \d+ segments?/);
    await seeder.client.call(changeLimits, { uploadBytesPerSecond: null });
    for (const { destination } of await Promise.all(fetches))
      expect(await countWrongBytes(image.path, destination)).toBe(0);
    await seeder.process.ended;
  });
});
