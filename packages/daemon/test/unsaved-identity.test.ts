import { existsSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { generateClusterKey } from '@quarry/network';
import { createLifecycle, createVirtualClock, silentLogger, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createWarnings } from '../src/common/warnings.ts';
import { loadConfig } from '../src/load-config.ts';
import { openCredentials } from '../src/node/open-credentials.ts';

async function createHost() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-identity-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const keyFile = join(directory, 'cluster.key');
  await writeFile(keyFile, generateClusterKey(systemRandom), { mode: 0o600 });
  const config = loadConfig({ flags: { 'node.dataDirectory': directory, 'network.clusterKeyFile': keyFile } });
  const clock = createVirtualClock();
  const logger = silentLogger;
  const deps = {
    config,
    role: 'node',
    clock,
    random: systemRandom,
    logger,
    warnings: createWarnings({ logger }),
  } as const;
  /** Opens the host's credentials. If `code` is given, creating the data directory fails with that error. */
  const start = (code?: string, { mayBeUnsaved = true } = {}) => {
    const openDirectory = async (): Promise<void> => {
      if (code) throw Object.assign(new Error(code), { code });
    };
    return openCredentials(deps, { hostName: 'host', openDirectory, mayBeUnsaved }, createLifecycle());
  };
  return { clock, start, isSaved: () => existsSync(join(directory, 'identity.key')) };
}

test.for(['ENOSPC', 'EROFS'])('a host whose first start hits %s saves the same identity later', async (code) => {
  const { clock, start, isSaved } = await createHost();
  const first = await start(code);
  expect(isSaved()).toBe(false);
  await clock.advance(60_000);
  await expect.poll(isSaved).toBe(true);
  expect((await start()).identity.peerId).toBe(first.identity.peerId);
});

test('a host fails to start on any other directory error, or if its identity must be saved immediately', async () => {
  const { start } = await createHost();
  await expect(start('ENOTDIR')).rejects.toMatchObject({ code: 'ENOTDIR' });
  await expect(start('ENOSPC', { mayBeUnsaved: false })).rejects.toMatchObject({ code: 'ENOSPC' });
});
