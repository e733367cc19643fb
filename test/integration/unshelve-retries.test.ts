// Counts the requests of an unshelve against a failing Glance store, using real daemons, a real Glance and real Nova code.
import { copyFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSigned, runToEnd, until } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { evictPacks } from '../../packages/daemon/src/control/control-api.ts';
import { describeWithOpenStack } from '../openstack/describe-with-openstack.ts';
import { startHoldingProxy, type HoldingProxy } from './support/holding-proxy.ts';
import { startUnshelveSite, writeRandom } from './support/unshelve-site.ts';

const MIB = 2 ** 20;
/** The budget is ten times `--gateway-stall`, or 30 s. That covers six pauses, which double from 0.25 s to 8 s. */
const MAX_REQUESTS = 7;

describeWithOpenStack('an unshelve whose changed blocks exist only in a failing Glance store', () => {
  test('spends one retry budget on the preparation and on the download that follows it', async () => {
    const site = await startUnshelveSite({ nodeFlags: [] });
    const proxy = await startHoldingProxy(site.glance.url);
    onTestFinished(() => proxy.stop());
    const flags = ['--glance', proxy.url, '--gateway-stall', '3s'];
    const { compute } = await site.startCompute('retrying', join(site.root, 'retrying'), flags);
    const [baseImage, disk] = [join(site.root, 'baseImage'), join(site.root, 'disk')];
    await runToEnd(['qemu-img', 'create', '-f', 'qcow2', baseImage, '16M']);
    await writeRandom(baseImage, 1, 2);
    await copyFile(baseImage, disk);
    await writeRandom(disk, 4, 4);
    const { path, ...shelved } = await site.shelve(disk, await site.publish(baseImage, 'community'));
    await hasSigned(site.shelving, [shelved.snapshot]);
    await until(() => site.seeder.hasRawImage(shelved.snapshot));
    await site.shelving.kill('SIGTERM');
    const maxBytes = 3 * MIB;
    await until(async () => (await site.seeder.member().client.call(evictPacks, { maxBytes })).keptBytes <= maxBytes);

    const probeRange = `bytes=${(await stat(path)).size}-`;
    const isData = ({ url, headers }: HoldingProxy['requests'][number]): boolean =>
      url === `/v2/images/${shelved.snapshot}/file` && headers.range !== probeRange;
    proxy.fail(isData);
    await expect(compute.unshelveDisk({ ...shelved, diskBytes: 16 * MIB })).rejects.toThrow('Corrupt image download');
    const requests = proxy.requests.filter(isData).length;
    expect(requests).toBeGreaterThan(1);
    expect(requests).toBeLessThanOrEqual(MAX_REQUESTS);
  });
});
