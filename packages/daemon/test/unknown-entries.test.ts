// A newer release may have left entries in the state files that this one cannot read.
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createIdentity } from '@quarry/network';
import { silentLogger, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { writeClusterKey } from '../src/cluster/open-network.ts';
import { startDaemon, type RunningDaemon } from '../src/compose.ts';
import { ban, showStatus } from '../src/control/control-api.ts';
import { loadConfig } from '../src/load-config.ts';

/** A signed setting starts with its version and its kind. */
const NEWER_SETTING = Buffer.alloc(120, 3).toString('base64');
const UNKNOWN_KIND = Buffer.alloc(120, 200).fill(2, 0, 1).toString('base64');
const UNKNOWN = {
  'orders.json': [NEWER_SETTING, UNKNOWN_KIND],
  'hosts.json': [NEWER_SETTING, { version: 2 }],
  'banned.json': [{ version: 2, subnet: '192.0.2.0/24' }],
};

test('unknown entries raise a warning and survive later changes, while the other entries apply', async () => {
  const data = await mkdtemp(join(tmpdir(), 'quarry-unknown-'));
  onTestFinished(() => rm(data, { recursive: true, force: true }));
  await writeClusterKey(join(data, 'cluster.key'));
  const config = loadConfig({ flags: { 'node.dataDirectory': data, 'network.listen': '/ip4/127.0.0.1/tcp/0' } });
  const read = async (name: string): Promise<unknown[]> => JSON.parse(await readFile(join(data, name), 'utf8'));
  const whileRunning = async <T>(work: (seeder: RunningDaemon) => Promise<T>): Promise<T> => {
    const seeder = await startDaemon(config, { role: 'seeder', logger: silentLogger });
    try {
      return await work(seeder);
    } finally {
      await seeder.close();
    }
  };
  const banAnother = async (seeder: RunningDaemon) => {
    const { peerId } = await createIdentity(systemRandom);
    await seeder.call(ban, { peer: peerId, reason: 'a test', isClusterWide: true });
    return await seeder.call(showStatus);
  };

  await whileRunning(banAnother);
  const expected = new Map<string, unknown[]>();
  for (const [name, entries] of Object.entries(UNKNOWN)) {
    expected.set(name, [...(await read(name).catch(() => [])), ...entries]); // a lone seeder may have no host list
    await writeFile(join(data, name), JSON.stringify(expected.get(name)));
  }
  const { warnings, swarm } = await whileRunning(banAnother);

  expect(swarm.banned).toHaveLength(2);
  expect(await read('orders.json')).toHaveLength((expected.get('orders.json')?.length ?? 0) + 1);
  for (const [name, entries] of expected) {
    expect(await read(name)).toEqual(expect.arrayContaining(entries));
    expect(warnings).toContainEqual({ topic: join(data, name), message: expect.stringContaining('unknown format') });
  }
});
