import { mkdtemp, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { createIdentity } from '@quarry/network';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { writeClusterKey } from '../src/cluster/open-network.ts';
import { createWarnings, DAMAGE_WARNING_MS, type Warnings } from '../src/common/warnings.ts';
import { startDaemon } from '../src/compose.ts';
import type { RunningDaemon } from '../src/compose.ts';
import { loadConfig } from '../src/load-config.ts';
import { ban, pause, showStatus } from '../src/control/control-api.ts';
import { createControlClient } from '../src/control/control-client.ts';

let directory: string;
const data = (): string => join(directory, 'data');
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-damaged-'));
  await writeClusterKey(join(directory, 'cluster.key'));
  const node = await start('seeder'); // only a seeder can sign a cluster setting
  try {
    await changeEverything();
  } finally {
    await node.close();
  }
});
afterEach(() => rm(directory, { recursive: true, force: true }));

function start(
  role: 'node' | 'seeder',
  warnings: Warnings = createWarnings({ logger: silentLogger }),
): Promise<RunningDaemon> {
  const flags = {
    'node.dataDirectory': data(),
    'network.listen': '/ip4/127.0.0.1/tcp/0',
    'network.clusterKeyFile': join(directory, 'cluster.key'),
  };
  return startDaemon(loadConfig({ flags }), { role, logger: silentLogger, warnings });
}

/** Ensures that every state file that the daemon reads at startup exists. */
async function changeEverything(): Promise<void> {
  const client = createControlClient(join(data(), 'control.sock'));
  const { peerId } = await createIdentity(systemRandom);
  await client.call(pause, {});
  await client.call(ban, { peer: peerId, reason: 'a test', isClusterWide: true });
  await writeFile(join(data(), 'image-names.json'), '[]');
  await writeFile(join(data(), 'demand.json'), '{"version":1}');
  await writeFile(join(data(), 'fetches.jsonl'), '{"fetch":"1"}\n');
}

async function filesOfDaemon(): Promise<string[]> {
  const found: string[] = [];
  for (const name of await readdir(data(), { recursive: true })) {
    if ((await stat(join(data(), name))).isFile()) found.push(join(data(), name));
  }
  return found;
}

test.for([
  ['empty', (path: string) => truncate(path, 0)],
  ['truncated', async (path: string) => await truncate(path, Math.floor((await stat(path)).size / 2))],
  ['zeroed', async (path: string) => await writeFile(path, Buffer.alloc((await stat(path)).size))],
  ['deleted', (path: string) => rm(path)],
] as const)('a node starts and reports what it lost if all of its state files are %s', async ([, damage]) => {
  const files = await filesOfDaemon();
  expect(files.map((path) => relative(data(), path))).toEqual(
    expect.arrayContaining(['banned.json', 'identity.key', 'operator.json', 'orders.json', 'cache/FORMAT']),
  );
  for (const path of files) await damage(path);
  const clock = createVirtualClock();
  const node = await start('node', createWarnings({ logger: silentLogger, clock }));
  const { warnings } = await node.call(showStatus);
  await clock.advance(DAMAGE_WARNING_MS);
  const later = await node.call(showStatus);
  await node.close();
  expect(warnings.map(({ message }) => message)).toContainEqual(expect.stringContaining('identity.key'));
  // The node has recovered, so the warnings expire, and the next start produces none.
  expect(later.warnings).toEqual([]);
  const again = await start('node');
  expect((await again.call(showStatus)).warnings).toEqual([]);
  await again.close();
});

test('a node reads state files that an editor saved with a byte order mark and CRLF', async () => {
  for (const name of ['banned.json', 'operator.json', 'orders.json']) {
    const path = join(data(), name);
    await writeFile(path, `\uFEFF${(await readFile(path, 'utf8')).replaceAll('\n', '\r\n')}`);
  }
  const node = await start('node');
  const { warnings, offenders } = await node.call(showStatus);
  await node.close();
  expect(warnings).toEqual([]);
  expect(offenders).toHaveLength(1);
});

test('a seeder replaces a corrupt identity, because hosts recognize it by its certificate', async () => {
  await truncate(join(data(), 'identity.key'), 0);
  const seeder = await start('seeder');
  const { warnings } = await seeder.call(showStatus);
  await seeder.close();
  expect(warnings.map(({ message }) => message)).toContainEqual(expect.stringContaining('identity.key was corrupt'));
});
