import { randomBytes } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { listHosts, showJoinToken, showStatus } from '@quarry/daemon';
import { createCluster, startHost, until } from '@quarry/rig';
import { expect, test } from 'vitest';

const HOUR_MS = 3_600_000;

test.for(['processes', 'in-process'] as const)(
  'a host joins, downloads and restarts with daemons as %s',
  async (daemons) => {
    await using cluster = await createCluster({ daemons });
    const [store, content] = [join(cluster.root, 'store'), randomBytes(2 ** 21)];
    await mkdir(store);
    await writeFile(join(store, 'disk.raw'), content);
    const seeder = await cluster.startSeeder([store], [], { hostName: 's1' });
    const { token } = await seeder.client.call(showJoinToken, {});
    const flags = ['--bootstrap', seeder.address];
    const host = await startHost(cluster, 'c1', { glanceUrl: 'http://127.0.0.1:9', flags, token });
    expect(await host.run('fetch', 'disk.raw', join(cluster.root, 'copy'))).toMatchObject({ code: 0, err: '' });
    expect(content.equals(await readFile(join(cluster.root, 'copy')))).toBe(true);
    expect((await seeder.client.call(listHosts)).map(({ name }) => name).toSorted()).toEqual(['c1', 's1']);
    expect(await host.run('fetch')).toMatchObject({ code: 2, out: '', err: expect.stringContaining('missing') });

    const { id } = host.node();
    await host.node().kill('SIGTERM');
    expect(host.isNodeRunning()).toBe(false);
    await host.start();
    expect(host.node().id).toBe(id);
  },
);

test('in-process daemons share a clock that skips, stay connected across a skip, and refuse SIGKILL', async () => {
  await using cluster = await createCluster({ daemons: 'in-process' });
  const seeder = await cluster.startSeeder([]);
  const node = await cluster.startNode('node', ['--bootstrap', seeder.address]);
  await until(async () => (await node.client.call(showStatus)).members === 2);
  cluster.skip(HOUR_MS);
  for (const { client } of [seeder, node]) expect((await client.call(showStatus)).uptimeMs).toBeGreaterThan(HOUR_MS);
  await until(async () => (await node.client.call(showStatus)).tracker?.isFallback === false);
  await expect(node.kill()).rejects.toThrow('SIGKILL needs a process of its own');
});
