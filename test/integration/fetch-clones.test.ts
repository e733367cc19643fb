// `quarry fetch` to a file on the same XFS file system as the cache.
import { hash, randomBytes } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, daemonScript, nodeCommand, runToEnd } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { describeIf } from '../setup/describe-with.ts';
import { canMount, mountPrivately, XFS } from './support/private-mount.ts';

const MIB = 2 ** 20;
const first = randomBytes(8 * MIB).fill(Uint8Array.of(0x55, 0xaa), 510, 512);
/** Has a long hole, a short hole, repeated data and a partial last page. */
const image = Buffer.concat([
  first,
  Buffer.alloc(4 * MIB),
  randomBytes(MIB),
  Buffer.alloc(MIB / 8),
  first.subarray(MIB, MIB + MIB / 8),
  randomBytes(7 * MIB + 512),
]);

/** Starts a node that has cached the image. */
async function startSite() {
  const cluster = await createCluster();
  const volume = join(cluster.root, 'volume');
  const disk = await mountPrivately(XFS, volume);
  onTestFinished(() => cluster.stop().finally(() => disk.close()));
  const cache = join(cluster.root, 'node', 'cache');
  await mkdir(cache, { recursive: true, mode: 0o700 });
  await disk.run(`mkdir -m 700 "$0/cache" && mount --bind "$0/cache" "${cache}"`);
  await writeFile(join(cluster.root, 'disk.raw'), image);
  const seeder = await cluster.startSeeder([join(cluster.root, 'disk.raw')]);
  const flags = ['--bootstrap', seeder.address, '--min-free=0'];
  const node = await cluster.startNode('node', flags, { prefix: disk.prefix });
  /** Checks the file's contents, and resolves to the disk space that the fetch consumed. */
  const fetch = async (name: string, ...more: string[]): Promise<number> => {
    await disk.run('sync -f "$0"');
    const before = await disk.freeBytes();
    const command = nodeCommand(daemonScript, 'fetch', 'disk.raw', join(volume, name), '--data', node.directory);
    await runToEnd([...command, ...more], { prefix: disk.prefix });
    expect(image.equals(await readFile(join(disk.path, name)))).toBe(true);
    return before - (await disk.freeBytes());
  };
  await fetch('first');
  return { disk, fetch };
}

describeIf((await canMount(XFS)) ? [] : ['root and xfsprogs'], 'quarry fetch on XFS', () => {
  test('clones a cached image, but copies it if it must check a hash', async () => {
    const { fetch } = await startSite();
    expect(await fetch('cloned')).toBeLessThan(2 * MIB);
    expect(await fetch('copied', `--expect-hash=sha256:${hash('sha256', image)}`)).toBeGreaterThan(15 * MIB);
  });

  test('delivers the right data if the cache is corrupt, and leaves earlier clones intact', async () => {
    const { disk, fetch } = await startSite();
    await fetch('cloned');
    const overwrite = 'dd if=/dev/urandom of={} bs=4096 seek=300 count=1 conv=notrunc,fsync status=none';
    const damaged = await disk.run(`find "$0/cache/packs" -type f -size +4M -print -exec ${overwrite} ';'`);
    expect(damaged).not.toBe('');
    await fetch('repaired');
    expect(image.equals(await readFile(join(disk.path, 'cloned')))).toBe(true);
  });
});
