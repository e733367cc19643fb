// Glance runs with uWSGI's usual socket timeout of 10 seconds, so it fails an upload that waits long for the cache.
import { createHash, randomBytes, randomUUID } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { createCluster, daemonScript, findFreePort, flagArgs } from '@quarry/rig';
import { startGlance, startNovaClient } from '@quarry/rig/openstack';
import { expect, onTestFinished, test } from 'vitest';
import { showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { glancePackages } from '../glance/describe-with-glance.ts';
import { describeWith } from '../setup/describe-with.ts';

/** A qcow2 header filled with zeros, followed by more data than the gateway buffers in memory. */
const DATA = Buffer.concat([Buffer.alloc(512).fill('QFI\xfb', 0, 4, 'latin1'), randomBytes(96 * 2 ** 20)]);
const INJECTOR = fileURLToPath(new URL('support/failing-disk.ts', import.meta.url));

describeWith([...glancePackages, 'python3-nova'], 'a shelve while the cache disk hangs', () => {
  test('stores the complete snapshot in Glance, and the status reports the disk', async () => {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    const glance = await startGlance({ dir: join(cluster.root, 'glance'), workers: 2, socketTimeoutS: 10 });
    onTestFinished(() => glance.stop());
    const nova = await startNovaClient(cluster.root);
    onTestFinished(() => nova.stop());
    const path = join(cluster.root, 'snapshot');
    await writeFile(path, DATA);
    const gateway = `127.0.0.1:${await findFreePort()}`;
    // With this stall timeout, the node does not notice the hung disk before the upload begins.
    const flags = flagArgs({ gateway, glance: glance.url, 'gateway-stall': '30m' });
    const node = await cluster.startNode('host', flags, { command: ['--import', INJECTOR, daemonScript] });
    const inject = (fault: string) => fetch(`http://${gateway}/versions`, { headers: { 'x-fault': fault } });

    await inject('HANG 0 1000000');
    const snapshot = { path, base: randomUUID(), name: 'vm-shelved', instance: randomUUID(), format: 'qcow2' } as const;
    const id = await nova.at(`http://${gateway}`, { userId: 'u', projectId: 'p', token: 't' }).shelve(snapshot);
    expect((await glance.getImage(id)).os_hash_value).toBe(createHash('sha512').update(DATA).digest('hex'));

    await inject('EIO 0 0');
    const findWarning = async () =>
      (await node.client.call(showStatus, {})).warnings.find(({ topic }) => topic === 'slow-cache')?.message;
    await expect.poll(findWarning).toContain(`the disk that contains ${node.directory}`);
  });
});
