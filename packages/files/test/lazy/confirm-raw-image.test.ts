import { existsSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { createTestNode } from '../../../image/test/support/test-node.ts';
import { createLazyHost, type LazyHost } from './lazy-host.ts';
import { publishRawImage } from './sample-raw-image.ts';

const SEEDS = [1, 2, 0, 3, 4];

/**
 * Opens a lazy file, reads its first bytes, and restarts the host with a new seeder that has not signed anything yet.
 */
async function changeKey(host: LazyHost) {
  const rawImage = await publishRawImage(host.world.seeder, 'disk', SEEDS);
  const { name } = await host.daemon.files.open(rawImage, {
    directory: host.directory,
    label: 'base',
    timeoutMs: 1000,
  });
  const read = () => host.read(name, 0, 100);
  await read();
  Object.assign(host.world, { seeder: createTestNode(), isLinkUsed: true });
  await host.restart();
  await expect(read()).rejects.toThrow();
  return { bytes: rawImage.bytes, read };
}

test.for([false, true])(
  'resumes a lazy file once a new cluster key signs the same disk (different packs: %s)',
  async (isOther) => {
    await using host = await createLazyHost(createTestNode());
    const { world } = host;
    const { bytes, read } = await changeKey(host);
    if (isOther) await publishRawImage(world.seeder, 'earlier', [9, 4, 2]);
    world.signed = await publishRawImage(world.seeder, 'disk', SEEDS);
    await expect.poll(read).toEqual(bytes.subarray(0, 100));
    await expect.poll(() => world.requested.has(world.signed?.manifest.id ?? '')).toBe(true);
    world.mayFill = true;
    await expect.poll(async () => (await readFile(join(host.root, 'base'))).equals(bytes)).toBe(true);
  },
);

test.for([
  { what: 'a different chunk', seeds: [1, 2, 0, 3, 5] },
  { what: 'zeros in a different place', seeds: [1, 0, 2, 3, 4] },
  { what: 'a different size', seeds: [...SEEDS, 0] },
])('stops serving a lazy file and removes its link if the newly signed disk has $what', async ({ seeds }) => {
  await using host = await createLazyHost(createTestNode());
  const { world } = host;
  const { read } = await changeKey(host);
  world.mayFill = true;
  world.signed = await publishRawImage(world.seeder, 'disk', seeds);
  await expect.poll(() => world.abandonedAtMs).toBe(0);
  await expect(read()).rejects.toThrow();
  expect(await host.daemon.files.list()).toMatchObject([{ isForged: true, instances: ['instance of base'] }]);
  await writeFile(join(host.root, 'fetched-again'), '');
  await expect.poll(() => host.daemon.files.list()).toEqual([]);
  expect(existsSync(join(host.root, 'base'))).toBe(false);
});
