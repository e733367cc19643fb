// Tests base files on real file systems: shared blocks, full disks and process kills.
import { spawnSync } from 'node:child_process';
import { mkdtemp, open, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestOf, digestRangesSync } from '@quarry/content';
import { nodeCommand, runToEnd, startProcess } from '@quarry/rig';
import { syncDirectory, systemClock } from '@quarry/runtime';
import { createRangeCopier } from '@quarry/runtime/linux';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { CHUNK, numbers, openRawFileHost, publishRawImage } from '../../packages/daemon/test/support/raw-file-host.ts';
import { publishRelatedRawImages, type RawFileHost } from '../../packages/daemon/test/support/raw-file-host.ts';
import { createTestNode } from '../../packages/image/test/support/test-node.ts';
import { writeDisk } from '../../packages/nova/src/writer/write-disk.ts';
import { diskFileDeps, flatDiskOf, qcow2Of } from '../../packages/nova/test/support/nova-host.ts';
import { describeFile } from '../oracle/file-traits.ts';
import { describeIf, isInstalled } from '../setup/describe-with.ts';
import { canMount, onLoopDevice, POWER_FAILURE, mountPrivately, REMOUNT, XFS } from './support/private-mount.ts';

const MIB = 2 ** 20;
const seeder = createTestNode();
let root: string;
const closers: (() => Promise<void>)[] = [];
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-raw-'));
});
afterEach(async () => {
  for (const close of closers.splice(0).reverse()) await close();
  await rm(root, { recursive: true });
});

const TMPFS = 'mount -t tmpfs -o size=6m none "$0"';

/** Creates a host whose `_base` is a separate file system. */
async function hostOn(mount: string, { hasCache = false } = {}) {
  const disk = await mountPrivately(mount, join(root, 'disk'));
  closers.push(disk.close);
  const base = disk.path;
  const host = await openRawFileHost(seeder, hasCache ? base : root, base);
  closers.push(() => host.cache.close().catch(() => {})); // fails after a simulated power failure
  const cutPower = async (): Promise<void> => {
    await disk.run(POWER_FAILURE);
    await host.cache.close().catch(() => {}); // its disk is no longer available
    await disk.run(REMOUNT);
  };
  return { ...host, base, freeBytes: disk.freeBytes, cutPower };
}

/** Writes a disk that contains every cluster of the raw image, as the disk writer does. */
async function writeChanges(
  host: RawFileHost,
  rawImage: Parameters<RawFileHost['open']>[0],
  path: string,
  { isPreallocated = false } = {},
): Promise<boolean> {
  await using file = host.open(rawImage);
  const virtualBytes = rawImage.manifest.imageBytes;
  async function* batches() {
    for await (const { ranges } of file.readFiles([{ from: 0, to: virtualBytes }])) yield ranges;
  }
  const disk = { ...flatDiskOf(Buffer.from(rawImage.bytes)), batches: batches() };
  return await writeDisk(diskFileDeps, { path, virtualBytes, backingFile: undefined, isPreallocated }, disk, {});
}

describeIf(
  isInstalled('xfsprogs') && (await canMount(XFS)) ? [] : ['root and xfsprogs'],
  'base files and disks on XFS',
  () => {
    test('shares the blocks of common chunks between images, regardless of offset and order', async () => {
      const host = await hostOn(XFS);
      const baseImage = await publishRawImage(seeder, 'baseImage', numbers(1000, 128));
      const changed = await publishRawImage(seeder, 'changed', [...numbers(2000, 8), ...numbers(1016, 96)]);
      const snapshot = await publishRawImage(seeder, 'own', [...numbers(1000, 120), ...numbers(3000, 8)], 'project:a');
      const before = await host.freeBytes();
      for (const rawImage of [changed, baseImage, snapshot])
        expect((await readFile(await host.place(rawImage, rawImage.record.ref))).equals(rawImage.bytes)).toBe(true);
      // Without shared blocks, the files would take 22.5 MiB. The base image and the snapshot have 24 chunks in common
      // that `changed` lacks. These chunks come from the cache, which is on another file system, so each of the two
      // files stores its own copy.
      expect(before - (await host.freeBytes())).toBeLessThan((128 + 8 + 8 + 24) * CHUNK + MIB);
      expect((await host.cache.packs.verify()).badChunks).toEqual([]);
    });

    test('clones an unshelved disk from cached chunks, and keeps its data after the chunks are evicted', async () => {
      const host = await hostOn(XFS, { hasCache: true });
      const rawImage = await publishRawImage(seeder, 'snapshot', numbers(6000, 128), 'project:a');
      const path = join(host.base, 'disk');
      await writeChanges(host, rawImage, path);
      const before = await host.freeBytes();
      await writeChanges(host, rawImage, `${path}-2`);
      expect(before - (await host.freeBytes())).toBeLessThan(MIB);
      expect((await host.cache.packs.evict(0)).evictedPacks).toBeGreaterThan(0);
      expect((await readFile(`${path}-2`)).equals(qcow2Of(Buffer.from(rawImage.bytes)))).toBe(true);
    });

    test('gives a disk the attributes that qemu-img sets', async () => {
      const host = await hostOn(XFS, { hasCache: true });
      const [path, ofNova] = [join(host.base, 'disk'), join(host.base, 'of-nova')];
      await writeChanges(host, await publishRawImage(seeder, 'snapshot', numbers(6000, 8), 'project:a'), path);
      await runToEnd(['qemu-img', 'create', '-f', 'qcow2', ofNova, '1M']);
      const { xfsFlags, extentSizeHint } = await describeFile(ofNova);
      expect(await describeFile(path)).toMatchObject({ xfsFlags, extentSizeHint });
    });

    test.for([
      ['a copied file', [...numbers(1, 40), 100, ...numbers(1, 40)]],
      ['overlapping copies', [...numbers(10, 20), ...numbers(1, 40), ...numbers(35, 20)]],
      ['a run of one cluster', [1, ...Array.from({ length: 100 }, () => 2), ...numbers(3, 20)]],
      ['a cluster that recurs throughout', numbers(2, 60).flatMap((number) => [1, number])],
    ] as const)('clones each cluster of a disk or a base file only once, with %s', async ([, chunks]) => {
      const host = await hostOn(XFS, { hasCache: true });
      const rawImage = await publishRawImage(seeder, 'snapshot', chunks, 'project:a');
      const path = join(host.base, 'disk');
      expect(await writeChanges(host, rawImage, path)).toBe(true);
      expect((await readFile(path)).equals(qcow2Of(rawImage.bytes))).toBe(true);
      const sharing = { selfSharedBytes: 0, sharedBytes: new Set(chunks).size * CHUNK };
      expect(await describeFile(path)).toMatchObject(sharing);
      expect(await describeFile(await host.place(rawImage, 'from-cache'))).toMatchObject(sharing);
      const uncached = await publishRawImage(seeder, 'other', chunks, 'project:b');
      const downloaded = await host.place(uncached, 'downloaded');
      expect((await readFile(downloaded)).equals(uncached.bytes)).toBe(true);
      expect(await describeFile(downloaded)).toMatchObject({ selfSharedBytes: 0 });
    });

    test('does not let a disk share blocks with itself if its source files were deduplicated', async () => {
      const { base } = await hostOn(XFS);
      const { bytes } = await publishRawImage(seeder, 'data', numbers(1, 16));
      await writeFile(join(base, 'one'), bytes);
      await using one = await open(join(base, 'one'));
      await using two = await open(join(base, 'two'), 'w+');
      const shift = 4096;
      await createRangeCopier().copy(two.fd, [{ fd: one.fd, position: shift, length: 8 * CHUNK, to: 0 }]);
      async function* batches() {
        yield [{ fd: two.fd, position: 0, length: 8 * CHUNK }];
        yield [{ fd: one.fd, position: 0, length: bytes.length }];
      }
      const raw = Buffer.concat([bytes.subarray(shift, shift + 8 * CHUNK), bytes]);
      const file = { path: join(base, 'disk'), virtualBytes: raw.length, backingFile: undefined };
      await writeDisk(diskFileDeps, file, { ...flatDiskOf(raw), batches: batches() }, {});
      expect((await readFile(file.path)).equals(qcow2Of(raw))).toBe(true);
      expect(await describeFile(file.path)).toMatchObject({ selfSharedBytes: 0, sharedBytes: bytes.length });
    });

    test('lets the guest overwrite a preallocated disk on a full file system', async () => {
      const host = await hostOn(XFS, { hasCache: true });
      const rawImage = await publishRawImage(seeder, 'snapshot', [...numbers(1, 128), ...numbers(1, 16)], 'project:a');
      const path = join(host.base, 'disk');
      expect(await writeChanges(host, rawImage, path, { isPreallocated: true })).toBe(false);
      await runToEnd(['fallocate', '-n', '-l', `${rawImage.bytes.length}`, path]);
      await runToEnd(['fallocate', '-l', `${(await host.freeBytes()) - 2 * MIB}`, join(host.base, 'filler')]);
      await runToEnd(['qemu-io', '-f', 'qcow2', '-t', 'none', '-c', `write 0 ${rawImage.bytes.length}`, path]);
    });

    test.for([true, false])(
      'preserves a disk and a base file across a power failure (cloned: %s)',
      async (hasCache) => {
        const host = await hostOn(XFS, { hasCache });
        const rawImage = await publishRawImage(seeder, 'snapshot', numbers(7000, 64), 'project:a');
        const [disk, baseFile] = [join(host.base, 'disk'), join(host.base, 'base')];
        await writeChanges(host, rawImage, disk);
        await host.place(rawImage, 'base');
        await syncDirectory(host.base);
        await host.cutPower();
        expect((await readFile(disk)).equals(qcow2Of(Buffer.from(rawImage.bytes)))).toBe(true);
        expect((await readFile(baseFile)).equals(rawImage.bytes)).toBe(true);
      },
    );
  },
);

const JOURNALED = onLoopDevice('mkfs.ext4', '32M').replace('-o loop', '-o loop,data=journal');

describeIf((await canMount(JOURNALED)) ? [] : ['root'], 'a file system whose direct reads use the page cache', () => {
  test('does not hide a bad block from verification', async () => {
    const disk = await mountPrivately(JOURNALED, join(root, 'disk'));
    closers.push(disk.close);
    const bytes = Buffer.alloc(4 * MIB, 'data').fill('mark', MIB, MIB + 4096);
    await writeFile(join(disk.path, 'file'), bytes);
    await disk.run('umount "$0" && mount -o loop,data=journal "$0.img" "$0"');
    await using file = await open(join(disk.path, 'file'));
    await file.readFile();
    await using device = await open(join(root, 'disk.img'), 'r+');
    const image = await device.readFile();
    // The journal has another copy.
    for (let at = 0; at < image.length; at += 1024)
      if (image.toString('latin1', at, at + 4) === 'mark') await device.write(Buffer.alloc(1024, 'rot!'), 0, 1024, at);
    const found = digestRangesSync([{ fd: file.fd, position: MIB, length: 4096 }]);
    expect(Buffer.from(found)).toEqual(digestOf(Buffer.alloc(4096, 'rot!')));
  });
});

describeIf((await canMount(TMPFS)) ? [] : ['root'], 'base files on a small, separate file system', () => {
  test('leaves no files behind if an image does not fit, and reclaims space when Nova deletes a base file', async () => {
    const host = await hostOn(TMPFS);
    const one = await publishRawImage(seeder, 'one', numbers(4000, 64));
    const two = await publishRawImage(seeder, 'two', numbers(5000, 64));
    const path = await host.place(one, 'one');
    await expect(host.place(two, 'two')).rejects.toMatchObject({ code: 'IMAGE_NO_SPACE' });
    expect(await readdir(host.directory)).toHaveLength(1);
    await rm(path);
    await host.cache.packs.evict(Infinity); // the cache also checks its files every 10 seconds
    expect(await readdir(host.directory)).toEqual([]);
    expect((await readFile(await host.place(two, 'two'))).equals(two.bytes)).toBe(true);
  });

  test('fails and frees the space if the disk fills up during the download', async () => {
    const host = await hostOn(TMPFS);
    const rawImage = await publishRawImage(seeder, 'late', numbers(6000, 64));
    let isFilled = false;
    const onFetch = (): void => {
      if (!isFilled) spawnSync('fallocate', ['-l', '3M', join(host.directory, '..', 'guest')]);
      isFilled = true;
    };
    const completing = host.place(rawImage, 'late', onFetch);
    await expect(completing).rejects.toMatchObject({ code: 'IMAGE_NO_SPACE' });
    expect(await readdir(host.directory)).toEqual([]);
  });
});

test('keeps the cache and base files intact after a kill at any point, and resumes the download', async () => {
  const rawImages = await publishRelatedRawImages(seeder);
  const script = join(import.meta.dirname, '../../packages/daemon/test/processes/place-until-killed.ts');
  for (const round of numbers(0, Number(process.env.QUARRY_RAW_KILLS ?? 4))) {
    const child = startProcess('a host', nodeCommand(script, root));
    await child.findLine((_, index) => index === round % 3);
    await systemClock.sleep((round * 37) % 150);
    await child.kill();
    const host = await openRawFileHost(seeder, root);
    try {
      expect((await host.cache.packs.verify()).badChunks).toEqual([]);
      for (const rawImage of rawImages) {
        const left = await readFile(join(root, '_base', rawImage.record.ref)).catch(() => rawImage.bytes);
        expect(left.equals(rawImage.bytes)).toBe(true);
        const path = await host.place(rawImage, 'again');
        expect((await readFile(path)).equals(rawImage.bytes)).toBe(true);
        await rm(path);
      }
    } finally {
      await host.cache.close();
    }
  }
});
