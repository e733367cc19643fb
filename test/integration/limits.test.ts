import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, runInProcess, type Cluster, type Member } from '@quarry/rig';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { diskBytes } from './support/disk-bytes.ts';
import { fetchImage } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { changeLimits, showStatus } from '../../packages/daemon/src/control/control-api.ts';

const IMAGE_BYTES = 8e6;
const RATE = 4e6;

describe('runtime rate limits', () => {
  let cluster: Cluster;
  let seeder: Member;
  let node: Member;
  const at = (...path: string[]): string => join(cluster.root, ...path);
  const limits = (member: Member, ...args: string[]): ReturnType<typeof runInProcess> =>
    runInProcess(['limits', ...args, '--json', '--socket', join(member.directory, 'control.sock')]);
  const none = {
    uploadBytesPerSecond: null,
    downloadBytesPerSecond: null,
    originBytesPerSecond: null,
    originReads: null,
  };

  beforeAll(async () => {
    cluster = await createCluster({ daemons: 'in-process' });
    await mkdir(at('store'));
    const random = createSeededRandom(9);
    for (const name of ['one', 'two', 'three']) await writeFile(at('store', name), diskBytes(random, IMAGE_BYTES));
    seeder = await cluster.startSeeder([at('store')]);
    node = await cluster.startNode('node', ['--bootstrap', seeder.address]);
  });
  afterAll(() => cluster.stop());

  const fetchTimed = async (image: string): Promise<number> => {
    const { fetchMs, bytesBySource } = await fetchImage(node.client, { image, destination: at(image) });
    expect(bytesBySource.seeder).toBe(IMAGE_BYTES);
    expect(Buffer.compare(await readFile(at(image)), await readFile(at('store', image)))).toBe(0);
    return fetchMs;
  };

  test.each([
    ['receives', 'one', () => node, '--download-rate'],
    ['sends', 'two', () => seeder, '--upload-rate'],
  ])('limits the data that a daemon %s to a rate set at runtime', async (_, image, member, flag) => {
    expect(JSON.parse((await limits(member())).out)).toEqual(none);
    const set = await limits(member(), flag, '4MB/s');
    expect(set).toMatchObject({ code: 0, err: '' });
    const [name] = flag === '--upload-rate' ? ['uploadBytesPerSecond'] : ['downloadBytesPerSecond'];
    expect(JSON.parse(set.out)).toEqual({ ...none, [name as string]: RATE });
    // This is a lower bound on the duration, so it also holds on a busy machine.
    expect(await fetchTimed(image)).toBeGreaterThan(0.97 * ((IMAGE_BYTES * 1000) / RATE));
    expect(JSON.parse((await limits(member(), flag, 'unlimited')).out)).toEqual(none);
  });

  test('speeds up a throttled fetch immediately when the limit is lifted', async () => {
    await limits(node, '--download-rate', '50kB/s'); // the fetch would take 160 s
    let began = (): void => {};
    const beginning = new Promise<void>((resolve) => {
      began = resolve;
    });
    const onProgress = ({ step }: { readonly step: string }): void => {
      if (step === 'fetching') began();
    };
    const fetching = fetchImage(node.client, { image: 'three', destination: at('three') }, { onProgress });
    await beginning;
    await limits(node, '--download-rate', 'unlimited', '--upload-rate', '1Gbit/s');
    expect((await fetching).fetchMs).toBeLessThan(60_000);
    const status = await node.client.call(showStatus);
    expect(status.limits).toEqual({ ...none, uploadBytesPerSecond: 125e6 });
  });

  test('rejects an invalid rate without changing any limit, and fails if no daemon is running', async () => {
    const refused = await limits(node, '--download-rate', 'fast', '--upload-rate', '5MB/s');
    expect(refused.code).toBe(2);
    expect(refused.err).toContain('--download-rate');
    expect((await node.client.call(showStatus)).limits.uploadBytesPerSecond).toBe(125e6);
    expect((await runInProcess(['limits', '--data', at('nobody')])).code).toBe(4);
    for (const originBytesPerSecond of [300, 0, -1, 1e300])
      for (const [daemon, isClusterWide] of [
        [node, false],
        [seeder, true],
      ] as const) {
        const before = (await daemon.client.call(showStatus)).limits;
        const change = { originBytesPerSecond, originReads: 3, isClusterWide };
        await expect(daemon.client.call(changeLimits, change)).rejects.toThrow('at least 10000 bytes per second');
        expect((await daemon.client.call(showStatus)).limits).toEqual(before);
      }
    const help = await runInProcess(['limits', '--help']);
    for (const flag of ['--upload-rate', '--download-rate', '--origin-rate', '--origin-reads']) {
      expect(help.out).toContain(flag);
    }
  });
});
