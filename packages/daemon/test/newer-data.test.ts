import { mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { generateClusterKey } from '@quarry/network';
import { silentLogger, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { startDaemon } from '../src/compose.ts';
import { loadConfig } from '../src/load-config.ts';
import { version } from '../src/version.ts';

async function createData(files: Readonly<Record<string, string>>) {
  const data = await mkdtemp(join(tmpdir(), 'quarry-newer-'));
  onTestFinished(() => rm(data, { recursive: true, force: true }));
  for (const [name, text] of Object.entries(files)) {
    await mkdir(dirname(join(data, name)), { recursive: true });
    await writeFile(join(data, name), text);
  }
  await writeFile(join(data, 'cluster.key'), generateClusterKey(systemRandom), { mode: 0o600 });
  const config = loadConfig({ flags: { 'node.dataDirectory': data, 'network.listen': '/ip4/127.0.0.1/tcp/0' } });
  const list = async () => {
    const names = ['.', ...(await readdir(data, { recursive: true }))].sort();
    return await Promise.all(names.map(async (name) => [name, (await stat(join(data, name))).ctimeMs]));
  };
  return { data, list, start: () => startDaemon(config, { role: 'node', logger: silentLogger }) };
}

test.for([
  ['cache/FORMAT', 'quarry-cache 99\n'],
  ['demand.json', '{"version":2}'],
  ['operator.json', '{"paused":[],"version":2}'],
  ['watch/state.json', '{"version":2}'],
  ['image-dates.json', '{"version":10}'],
] as const)(
  'refuses to start if %s has a newer format, reports the version that wrote it, and changes no files',
  async ([name, text]) => {
    const { list, start } = await createData({
      [name]: text,
      'last-version': '7.1.0\n',
      'banned.json': 'a new format',
    });
    const before = await list();
    await expect(start()).rejects.toMatchObject({
      code: 'CACHE_VERSION',
      message: expect.stringMatching(/^Quarry 7\.1\.0 wrote .* Reinstall the newer version/),
    });
    expect(await list()).toEqual(before);
  },
);

test("opens a newer version's data directory if the formats are unchanged, and records the running version", async () => {
  const { data, start } = await createData({ 'last-version': '7.1.0\n', 'new-feature.json': '{"version":1}' });
  await (await start()).close();
  expect(await readFile(join(data, 'last-version'), 'utf8')).toBe(`${version}\n`);
  expect(await readFile(join(data, 'new-feature.json'), 'utf8')).toBe('{"version":1}');
});

test('refuses to start with a cache in an older format, and changes no files', async () => {
  const files = {
    'cache/FORMAT': 'quarry-cache 4\n',
    'cache/packs/ab/old': 'data',
    'watch/state.json': '{"version":1}',
  };
  const { list, start } = await createData(files);
  const before = await list();
  await expect(start()).rejects.toMatchObject({
    code: 'CACHE_VERSION',
    message: expect.stringMatching(/^an older version of Quarry wrote .* in format 4, .* Nothing was changed/),
  });
  expect(await list()).toEqual(before);
});
