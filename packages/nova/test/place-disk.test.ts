// Prepares disks for randomly generated guests, and compares them with the disks that stock Nova creates with qemu-img.
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { dedupScope, rawImageRef, imageRef } from '@quarry/content';
import type { DigestRanges, Manifest, PackDescriptor, PackId } from '@quarry/content';
import { openImageFile, type FoundManifest } from '@quarry/download';
import { lazyMountPath, lazyRawPath } from '@quarry/files/protocol';
import type { GlanceImage } from '@quarry/gateway';
import { findAbsentRanges, ingestImage } from '@quarry/image';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { createDiskCache, type DiskCache } from '@quarry/cache';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { noise } from '../../image/test/support/any-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { createTestNode, type TestNode } from '../../image/test/support/test-node.ts';
import { fingerprintOfRawImage, type DiskFingerprint } from '../src/prepare/disk-fingerprint.ts';
import { openDiskWriter, type WriterProcess } from '../src/writer/open-disk-writer.ts';
import { WriterError } from '../src/writer/disk-writer.ts';
import type { BaseDigests } from '../src/prepare/base-digests.ts';
import { compareDisks, type DiskDigests } from '../src/prepare/compare-disks.ts';
import { createBaseImages } from '../src/prepare/base-images.ts';
import { createHandover } from '../src/prepare/handover.ts';
import { placeDisk } from '../src/prepare/place-disk.ts';
import { createUnshelveNotes } from '../src/slow/unshelve-notes.ts';
import {
  createNovaHost,
  instance,
  baseImage as baseImageId,
  request,
  snapshot,
  writerDeps,
} from './support/nova-host.ts';
import type { NovaHost } from './support/nova-host.ts';
import { preparerDepsOf } from './support/preparer-deps.ts';

const CLUSTER = 65536;
const MIB = 2 ** 20;
const { signal } = new AbortController();
const project = dedupScope('project:p1');

/** Generates a base image with a random mix of data clusters and zero clusters. */
function baseImageOf(bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed);
  const image = noise(bytes, seed);
  for (let at = 0; at < bytes; at += CLUSTER) if (random.next() < 0.3) image.fill(0, at, Math.min(bytes, at + CLUSTER));
  return image;
}

/** The start of a GPT's protective MBR entry, as the UEFI specification defines it and as older `parted` wrote it. */
const GPT = { standard: '00000200eeffffff01000000', parted: '00000100eefeffff01000000' };

function diskWithGpt(kind: keyof typeof GPT): Buffer {
  const disk = noise(MIB, 21).fill(0, 0, 512);
  disk.write(GPT[kind], 446, 'hex');
  disk.write('55aa', 510, 'hex');
  return disk;
}

/** Returns the disk after a guest has overwritten some clusters, discarded others and left the rest unchanged. */
function usedDisk(baseImage: Buffer, bytes: number, seed: number): Buffer {
  const random = createSeededRandom(seed + 1000);
  const disk = Buffer.concat([baseImage, Buffer.alloc(bytes - baseImage.length)]);
  for (let at = 0; at < bytes; at += CLUSTER) {
    const kind = random.next();
    const end = Math.min(bytes, at + CLUSTER);
    if (kind < 0.1) noise(end - at, seed + at).copy(disk, at);
    else if (kind < 0.2) disk.fill(0, at, end);
    else if (kind < 0.3) disk[end - 1] = 1;
  }
  return disk;
}

test('classifies each cluster of a disk as shared, zeroed or data by comparing it with the backing file', async () => {
  const anyDisk = fc.array(fc.nat(2), { maxLength: 30 });
  /** Kind 0 is an all-zero cluster. The digests of the other kinds differ only in their last byte. */
  const digestsOf = (kinds: readonly number[], runLength: number): DiskDigests => {
    const runs: { first: number; digests: Buffer }[] = [];
    for (const [first, kind] of kinds.entries()) {
      const digests = Buffer.alloc(32, 9).fill(kind, 31);
      const last = first % runLength !== 0 && kinds[first - 1] ? runs.at(-1) : undefined;
      if (kind !== 0 && last) last.digests = Buffer.concat([last.digests, digests]);
      else if (kind !== 0) runs.push({ first, digests });
    }
    return runs;
  };
  const property = fc.property(anyDisk, anyDisk, (disk, backing) => {
    const where = (holds: (own: number, below: number) => boolean): Uint32Array =>
      Uint32Array.from({ length: 30 }, (_, i) => i).filter((i) => holds(disk[i] ?? 0, backing[i] ?? 0));
    expect(compareDisks(digestsOf(disk, 3), digestsOf(backing, 4))).toEqual({
      data: where((own, below) => own !== 0 && own !== below),
      zeroed: where((own, below) => own === 0 && below !== 0),
      shared: where((own, below) => own !== 0 && own === below),
    });
  });
  await fc.assert(property);
});

describeWith(['qemu-utils', 'python3'], 'disk preparation', () => {
  let host: NovaHost;
  let writer: WriterProcess;
  let cache: DiskCache;
  let seeder: TestNode;
  const pathOf = (name: string): string => join(host.nova.instancesPath, name);
  const qemuImg = (...args: string[]): string =>
    execFileSync('qemu-img', args, { cwd: host.nova.instancesPath, encoding: 'utf8' });

  beforeEach(async () => {
    host = await createNovaHost();
    writer = openDiskWriter(host.nova, writerDeps);
    seeder = createTestNode();
    cache = await createDiskCache({ ...seeder, clock: systemClock }, { directory: pathOf('cache'), reserveBytes: 0 });
    mkdirSync(lazyMountPath(join(host.nova.baseDirectory, 'quarry')), { recursive: true });
    await Promise.all([host.spawn(), host.lock(snapshot)]);
  });
  afterEach(async () => {
    await Promise.all([writer.close(), cache.close()]);
    await host.remove();
  });

  /** Overwrites a few bytes of the only whole file that the cache has created. */
  function damageImageFile(): void {
    const directory = join(host.nova.baseDirectory, 'quarry');
    const name = readdirSync(directory).find((each) => each.endsWith('.image')) ?? '';
    writeFileSync(join(directory, name), 'rot!', { flag: 'r+' });
  }

  function imageOf(id: string): GlanceImage {
    const hash = { algorithm: 'sha512', value: id.slice(0, 8).repeat(16) } as const;
    return {
      ref: imageRef(id),
      dedupScope: project,
      name: id,
      baseImage: undefined,
      instance: undefined,
      imageBytes: 1,
      hash,
      diskFormat: 'qcow2',
      isSigned: false,
    };
  }

  /** Publishes a raw image. The snapshot and the base image are both private, so they share no packs. */
  function publish(id: string, bytes: Buffer): Promise<FoundManifest> {
    const { ref, imageBytes, hash } = imageOf(id);
    const rawImageOf = { ref, imageBytes, hash };
    return ingestImage(seeder, { ref: rawImageRef(ref), dedupScope: project, bytes: streamOf(bytes), rawImageOf });
  }

  async function fingerprint(bytes: Buffer): Promise<DiskFingerprint> {
    const { manifest } = await publish(instance, bytes);
    const descriptors = await Promise.all(manifest.packs.map((pack) => seeder.cache.findPack(pack)));
    return fingerprintOfRawImage(manifest, (pack) => descriptors[manifest.packs.indexOf(pack)] as PackDescriptor);
  }

  /**
   * Prepares the disk on a host with an empty cache, and resolves to the number of bytes fetched for the snapshot. With
   * `isLazy`, plain files stand in for the files that the FUSE server would expose.
   */
  async function prepare(disk: Buffer, conditions: Conditions = {}): Promise<number> {
    const { baseImage, isLazy = false, retired, hasSpace = true, beforeScan, error, hasBegun = false } = conditions;
    const published = await publish(snapshot, disk);
    const key = { ...imageOf(retired === 'borrowed' ? baseImageId : instance), secret: new Uint8Array(32) };
    const privateBase = retired?.startsWith('borrowed') ? { key, packs: new Set<PackId>() } : undefined;
    const rawImage = { ...published, manifest: { ...published.manifest, privateBase } };
    const contents = new Map([[rawImage.manifest.id, disk]]);
    if (baseImage) contents.set((await publish(baseImageId, baseImage)).manifest.id, baseImage);
    const node = connect({ ...createTestNode(), cache: cache.packs, catalog: cache.images }, [seeder], [seeder]);
    const usual = preparerDepsOf(node, {
      writer,
      lazyFiles: {
        async open({ manifest: { id: name } }, { directory }) {
          writeFileSync(join(lazyMountPath(directory), name), contents.get(name) ?? '');
          return { name, cancel: () => rm(join(lazyMountPath(directory), name)) };
        },
      },
      settings: { instancesPath: host.nova.instancesPath, isLazy, readTimeoutMs: 1000 },
    });
    const read: BaseDigests['read'] = async (path, options) => {
      await beforeScan?.(rawImage.manifest);
      return await usual.baseDigests.read(path, options);
    };
    const space = hasSpace ? usual.space : { ...usual.space, reserveInCache: async () => undefined };
    const wasPublic = async () =>
      retired === 'public' ? await fingerprint(conditions.publicImage ?? disk) : undefined;
    const digestRanges: DigestRanges = (ranges) => {
      conditions.beforeReadBack?.();
      return usual.compute.digestRanges(ranges);
    };
    const deps = {
      ...usual,
      compute: { ...usual.compute, digestRanges },
      space,
      wasPublic,
      baseDigests: { ...usual.baseDigests, read },
    };
    const image = { ...imageOf(snapshot), baseImage: retired === 'unlisted' ? undefined : imageRef(baseImageId) };
    const inGlance = { ...imageOf(baseImageId), diskFormat: conditions.baseFormat ?? 'qcow2' };
    const plan = { image, rawImage, instance, baseImage: retired ? undefined : inGlance };
    const novaDownload = { request, tokens: undefined, excludeOthers: () => new DisposableStack() };
    const handover = createHandover(writer, novaDownload, { onBuilt: () => void host.download(), signal });
    const { fetchedBytes } = await placeDisk(
      { ...deps, baseImages: createBaseImages(deps), notes: createUnshelveNotes(deps.clock) },
      {
        ...plan,
        origin: undefined,
        mayBeLinked: () => hasBegun,
        lazyObstacle: isLazy ? undefined : 'there is no FUSE',
      },
      (...files) => {
        conditions.beforeHandover?.();
        return error ? Promise.reject(error) : handover(...files);
      },
      { signal },
    );
    return fetchedBytes;
  }

  /**
   * Runs Nova's post-download steps on both the prepared disk and a disk created the way stock Nova does, and compares
   * them. Returns the size of stock Nova's disk.
   */
  function expectAsNova(disk: Buffer, backing = host.base(baseImageId)): number {
    expect(readFileSync(`${host.base(snapshot)}.part`).equals(disk)).toBe(true);
    renameSync(`${host.base(snapshot)}.part`, host.base(snapshot));
    qemuImg('create', '-q', '-f', 'qcow2', '-b', host.base(snapshot), '-F', 'raw', 'of-nova');
    const sizeBytes = statSync(host.disk).size;
    expect(qemuImg('compare', host.disk, 'of-nova')).toContain('Images are identical.');
    for (const path of [host.disk, 'of-nova'])
      qemuImg('rebase', '-b', backing, ...(backing ? ['-F', 'raw'] : []), path);
    expect(qemuImg('compare', host.disk, 'of-nova')).toContain('Images are identical.');
    expect(qemuImg('check', host.disk)).toContain('No errors were found on the image.');
    if (backing !== pathOf('other'))
      expect(statSync(host.disk).size, 'the rebase should not write any data').toBe(sizeBytes);
    return statSync(pathOf('of-nova')).size;
  }

  const sizes = [
    ['a small guest', 3 * MIB, 3 * MIB, 1],
    ['a guest with 200 clusters', 200 * CLUSTER, 200 * CLUSTER, 2],
    ['a base image that ends mid-cluster', 3 * MIB + 1536, 5 * MIB, 3],
    ['a disk that ends mid-cluster', 3 * MIB + 1536, 3 * MIB + 1536, 4],
    ['a disk larger than its base image', 2 * MIB, 9 * MIB, 5],
  ] as const;
  test.for(sizes.flatMap((size) => [false, true].map((isLazy) => [size[0], isLazy, size] as const)))(
    'builds the same disk as stock Nova and fetches only the changed blocks for %s (lazy: %s)',
    async ([, isLazy, [, imageBytes, bytes, seed]]) => {
      const baseImage = baseImageOf(imageBytes, seed);
      const disk = usedDisk(baseImage, bytes, seed);
      writeFileSync(host.base(baseImageId), baseImage);
      const fetchedBytes = await prepare(disk, { isLazy });
      const ofNovaBytes = expectAsNova(disk);
      expect(Math.max(fetchedBytes, statSync(host.disk).size)).toBeLessThanOrEqual(ofNovaBytes + CLUSTER);
    },
  );

  test.for([false, true])('fetches the base image if it is missing on the host (lazy: %s)', async (isLazy) => {
    const baseImage = baseImageOf(3 * MIB + 1536, 10);
    const disk = usedDisk(baseImage, 4 * MIB, 10);
    const fetchedBytes = await prepare(disk, { baseImage, isLazy });
    expect(readFileSync(host.base(baseImageId)).equals(baseImage)).toBe(true);
    expect(await writer.inspectBaseImage({ image: baseImageId })).toMatchObject({ kind: isLazy ? 'lazy' : 'file' });
    expect(fetchedBytes).toBeLessThanOrEqual(expectAsNova(disk) + CLUSTER);
  });

  test.for([
    ['a lazy base file', { isLazy: true }, true],
    ['a whole base file', { isLazy: false }, true],
    ['no space in the cache', { isLazy: true, hasSpace: false }, true],
    ['a base image that no seeder has signed', { isLazy: true }, false],
  ] as const)(
    'prefetches the changed blocks before the base file scan completes, with %s',
    async ([, conditions, isSigned]) => {
      const baseImage = noise(2 * MIB, 18);
      const disk = Buffer.concat([baseImage, noise(MIB, 19)]);
      noise(MIB, 20).copy(disk);
      writeFileSync(host.base(baseImageId), baseImage);
      const beforeScan = async (manifest: Manifest): Promise<void> => {
        const unknown = [{ from: isSigned ? MIB : 0, to: 2 * MIB }];
        await expect.poll(() => findAbsentRanges(cache.packs, manifest)).toEqual(unknown);
      };
      expect(await prepare(disk, { ...conditions, ...(isSigned && { baseImage }), beforeScan })).toBe(2 * MIB);
      expectAsNova(disk);
    },
  );

  test('does not use a cached chunk that was corrupted during the base file scan', async () => {
    const baseImage = noise(MIB, 21);
    const disk = Buffer.concat([baseImage, noise(MIB, 22)]);
    writeFileSync(host.base(baseImageId), baseImage);
    const beforeScan = async (manifest: Manifest): Promise<void> => {
      await expect.poll(() => findAbsentRanges(cache.packs, manifest)).toEqual([{ from: 0, to: MIB }]);
      const names = readdirSync(pathOf('cache'), { recursive: true, encoding: 'utf8' });
      const path = join(pathOf('cache'), names.find((name) => name.endsWith('.pack')) ?? '');
      writeFileSync(path, Buffer.alloc(statSync(path).size, 1));
    };
    await prepare(disk, { isLazy: true, beforeScan });
    expectAsNova(disk);
  });

  test('reads back and repairs the base file that it has just downloaded', async () => {
    const baseImage = noise(MIB, 31);
    let isDamaged = false;
    const beforeReadBack = (): void => {
      if (isDamaged) return;
      isDamaged = true;
      damageImageFile();
    };
    await prepare(baseImage, { baseImage, beforeReadBack });
    expect(isDamaged).toBe(true);
    expect(readFileSync(host.base(baseImageId)).equals(baseImage)).toBe(true);
    expectAsNova(baseImage);
  });

  test("places nothing if the disk reveals a bad block in the snapshot's whole base file", async () => {
    const preparing = prepare(noise(MIB, 32), { retired: 'unlisted', beforeHandover: damageImageFile });
    await expect(preparing).rejects.toMatchObject({ code: 'IMAGE_CHUNK_BAD' });
    expect([host.disk, `${host.base(snapshot)}.part`].filter((path) => existsSync(path))).toEqual([]);
  });

  test("deletes the new chunks if the host's disk is full, to make space for Nova's own download", async () => {
    const disk = noise(2 * MIB, 23);
    writeFileSync(host.base(baseImageId), disk.subarray(0, MIB));
    const error = new WriterError('WRITER_DISK_FULL', 'ENOSPC: no space left on device, write');
    await expect(prepare(disk, { error })).rejects.toBe(error);
    expect(cache.packs.usage().presentBytes).toBe(0);
    await expect.poll(() => readdirSync(join(host.nova.baseDirectory, 'quarry'))).toEqual(['lazy']);
  });

  test.for([false, true])(
    "removes the snapshot's lazy file after a failure only if Nova can still fall back (response started: %s)",
    async (hasBegun) => {
      const disk = noise(2 * MIB, 24);
      writeFileSync(host.base(baseImageId), disk.subarray(0, MIB));
      const error = new WriterError('WRITER_REFUSED', 'the instance already has a disk');
      await expect(prepare(disk, { isLazy: true, error, hasBegun })).rejects.toBe(error);
      expect(readdirSync(lazyMountPath(join(host.nova.baseDirectory, 'quarry')))).toHaveLength(Number(hasBegun));
    },
  );

  test('does not take corrupt clusters from the base file', async () => {
    const baseImage = baseImageOf(3 * MIB, 8);
    const damaged = Buffer.from(baseImage);
    for (let at = 5; at < damaged.length; at += 3 * CLUSTER) damaged.fill(~(damaged[at] ?? 0), at, at + 1);
    writeFileSync(host.base(baseImageId), damaged.fill(0, MIB, 2 * MIB));
    await prepare(baseImage, { baseImage });
    expectAsNova(baseImage);
  });

  test.for([undefined, 'borrowed'] as const)(
    'does not take corrupt clusters from the complete file behind a lazy file link (retired: %s)',
    async (retired) => {
      const baseImage = baseImageOf(3 * MIB, 14);
      const { id } = (await publish(baseImageId, baseImage)).manifest;
      const damaged = Buffer.from(baseImage).fill(7, MIB, 2 * MIB);
      const directory = join(host.nova.baseDirectory, 'quarry');
      for (const path of [lazyRawPath(directory, id), join(lazyMountPath(directory), id)]) writeFileSync(path, damaged);
      symlinkSync(`quarry/lazy/${id}`, host.base(baseImageId));
      await prepare(baseImage, { retired });
      expectAsNova(baseImage);
    },
  );

  test('does not rely on a lazy base file for a chunk whose cached copy is corrupt', async () => {
    const baseImage = noise(MIB, 28);
    const node = connect({ ...createTestNode(), cache: cache.packs, catalog: cache.images }, [seeder], [seeder]);
    await using file = openImageFile({ ...node, clock: systemClock }, await publish(baseImageId, baseImage));
    await file.fill();
    const names = readdirSync(pathOf('cache'), { recursive: true, encoding: 'utf8' });
    const path = join(pathOf('cache'), names.find((name) => name.endsWith('.pack')) ?? '');
    writeFileSync(path, readFileSync(path).fill(7, 3 * CLUSTER, 3 * CLUSTER + 4));
    await prepare(baseImage, { baseImage, isLazy: true });
    const map = JSON.parse(qemuImg('map', '--output=json', host.disk)) as { depth: number }[];
    expect(map.filter(({ depth }) => depth === 0)).toMatchObject([{ start: 3 * CLUSTER, length: CLUSTER }]);
    expectAsNova(baseImage);
  });

  test('builds a flat disk if a retired base image is not in _base', async () => {
    const disk = baseImageOf(3 * MIB + 512, 9);
    await prepare(disk, { retired: 'public' });
    expectAsNova(disk, '');
  });

  test.for([
    ['public', true],
    ['borrowed', false],
  ] as const)(
    'builds a thin disk on the file of a retired base image that was %s (lazy: %s)',
    async ([retired, isLazy]) => {
      const baseImage = baseImageOf(3 * MIB, 25);
      const disk = usedDisk(baseImage, 4 * MIB, 25);
      writeFileSync(host.base(baseImageId), baseImage);
      const fetchedBytes = await prepare(disk, { retired, isLazy, publicImage: baseImage });
      expect(Math.max(fetchedBytes, statSync(host.disk).size)).toBeLessThanOrEqual(expectAsNova(disk) + CLUSTER);
    },
  );

  function expectOnlyBaseFile(disk: Buffer): void {
    expect(readFileSync(`${host.base(snapshot)}.part`).equals(disk)).toBe(true);
    expect(existsSync(host.disk)).toBe(false);
  }

  test.for([
    ['unknown', true],
    ['unknown', false],
    ['borrowed-from-another', true],
  ] as const)(
    'leaves the disk to Nova without looking in _base if access to the base image is %s (in _base: %s)',
    async ([retired, isCached]) => {
      const disk = noise(2 * MIB, 26);
      if (isCached) writeFileSync(host.base(baseImageId), disk);
      const inspect = vi.spyOn(writer, 'inspectBaseImage');
      expect(await prepare(disk, { retired, isLazy: true })).toBe(disk.length);
      expect(inspect).not.toHaveBeenCalled();
      expectOnlyBaseFile(disk);
    },
  );

  test.for([
    ['other contents', () => baseImageOf(3 * MIB, 30)],
    ['one other byte', (image: Buffer) => Buffer.from(image).fill(~(image[MIB] ?? 0), MIB, MIB + 1)],
    ['more zeros', (image: Buffer) => Buffer.concat([image, Buffer.alloc(CLUSTER)])],
  ] as const)('leaves the disk to Nova if the file of a formerly public ID has %s', async ([, privateImageOf]) => {
    const publicImage = baseImageOf(3 * MIB, 29);
    writeFileSync(host.base(baseImageId), privateImageOf(publicImage));
    const disk = usedDisk(publicImage, 4 * MIB, 29);
    await prepare(disk, { retired: 'public', publicImage });
    expectOnlyBaseFile(disk);
  });

  test('leaves the disk to Nova if the lazy file of a retired base image is incomplete', async () => {
    const disk = noise(MIB, 27);
    symlinkSync(`quarry/lazy/${(await publish(baseImageId, disk)).manifest.id}`, host.base(baseImageId));
    await prepare(disk, { retired: 'public' });
    expectOnlyBaseFile(disk);
  });

  test.for([false, true])(
    'keeps the disk correct if Nova rebases it onto a different base image (no base image listed: %s)',
    async (isUnlisted) => {
      const baseImage = baseImageOf(3 * MIB, 11);
      writeFileSync(host.base(baseImageId), baseImage);
      writeFileSync(pathOf('other'), baseImageOf(4 * MIB, 12));
      const disk = usedDisk(baseImage, 4 * MIB, 11);
      await prepare(disk, { retired: isUnlisted ? 'unlisted' : undefined });
      expectAsNova(disk, pathOf('other'));
    },
  );

  test.for(['qcow2', 'vmdk', 'vdi'])(
    'refuses to prepare a disk if the base file in _base is %s instead of raw',
    async (format) => {
      writeFileSync(pathOf('base.raw'), baseImageOf(3 * MIB, 7));
      qemuImg('convert', '-f', 'raw', '-O', format, 'base.raw', host.base(baseImageId));
      await expect(prepare(noise(8 * MIB, 7))).rejects.toThrow(`format ${format}`);
      expect(existsSync(host.disk)).toBe(false);
    },
  );

  test('refuses to prepare a disk on a base image that is larger than the snapshot', async () => {
    writeFileSync(host.base(baseImageId), noise(2 * MIB, 13));
    await expect(prepare(noise(MIB, 13))).rejects.toThrow('smaller than its base image');
  });

  test('refuses to prepare a disk if the base file has grown since its size was checked', async () => {
    writeFileSync(host.base(baseImageId), noise(MIB, 28));
    const beforeScan = async (): Promise<void> => writeFileSync(host.base(baseImageId), noise(3 * MIB, 28));
    await expect(prepare(noise(2 * MIB, 28), { beforeScan })).rejects.toThrow('the size of its base file');
    expect(existsSync(host.disk)).toBe(false);
  });

  test("refuses to prepare a disk on a lazy file whose manifest is not the base image's", async () => {
    const [baseImage, other] = [noise(MIB, 29), noise(MIB, 30)];
    const { id } = (await publish(instance, other)).manifest;
    writeFileSync(join(lazyMountPath(join(host.nova.baseDirectory, 'quarry')), id), other);
    symlinkSync(`quarry/lazy/${id}`, host.base(baseImageId));
    await expect(prepare(baseImage, { baseImage })).rejects.toThrow('has a different manifest');
    expect(existsSync(host.disk)).toBe(false);
  });

  describe.for([false, true])('a base image with a nonstandard partition table (lazy: %s)', (isLazy) => {
    const baseImage = diskWithGpt('parted');

    test('is added if Nova will inspect such a table in the snapshot', async () => {
      const disk = Buffer.concat([baseImage, noise(MIB, 22)]);
      await prepare(disk, { baseImage, isLazy });
      expectAsNova(disk);
    });

    test.for([
      ["the snapshot's table is standard", 'standard', 'qcow2'],
      ['its format is raw', 'parted', 'raw'],
    ] as const)('is left to Nova if %s', async ([, table, baseFormat]) => {
      const preparing = prepare(diskWithGpt(table), { baseImage, baseFormat, isLazy });
      await expect(preparing).rejects.toMatchObject({
        slow: { cause: 'base-image', reason: expect.stringContaining('its partition table is nonstandard') },
      });
      expect(readdirSync(host.nova.baseDirectory)).toEqual(['quarry']);
      expect(readdirSync(join(host.nova.baseDirectory, 'quarry/lazy'))).toEqual([]);
    });

    test('is used if Nova already has it', async () => {
      writeFileSync(host.base(baseImageId), baseImage);
      await prepare(diskWithGpt('standard'), { baseFormat: 'raw', isLazy });
      expectAsNova(diskWithGpt('standard'));
    });
  });

  test.for([false, true])('does not fetch a base image that is larger than the snapshot (lazy: %s)', async (isLazy) => {
    const preparing = prepare(noise(MIB, 15), { baseImage: noise(2 * MIB, 16), isLazy });
    await expect(preparing).rejects.toThrow('smaller than its base image');
    expect(readdirSync(host.nova.baseDirectory, { recursive: true })).toEqual(['quarry', 'quarry/lazy']);
    expect([...cache.packs.inventory()]).toEqual([]);
  });

  test.for([
    [MIB, 2 * MIB],
    [2 * MIB, MIB],
  ])("applies each unshelve's own size limit when two request the same base image: %i and %i bytes", async (limits) => {
    writeFileSync(host.base(baseImageId), noise(2 * MIB, 17));
    const settings = { instancesPath: host.nova.instancesPath, isLazy: false, readTimeoutMs: 1000 };
    const lazyFiles = { open: () => Promise.reject(new Error('FUSE is not available')) };
    const baseImages = createBaseImages(
      preparerDepsOf(connect(createTestNode(), [], []), { writer, lazyFiles, settings }),
    );
    const snapshotRawImage = await publish(snapshot, noise(MIB, 17));
    const options = { snapshot: imageRef(snapshot), snapshotRawImage, lazyObstacle: undefined, signal };
    const providing = limits.map((maxBytes) => baseImages.provide(imageOf(baseImageId), { ...options, maxBytes }));
    const results = await Promise.allSettled(providing);
    expect(results.map(({ status }) => status === 'fulfilled')).toEqual(limits.map((bytes) => bytes === 2 * MIB));
  });
});

interface Conditions {
  /** The content of the base image, if the seeder should have a raw image of it. */
  readonly baseImage?: Buffer;
  /** The base image's format in Glance. Default: qcow2. */
  readonly baseFormat?: string;
  readonly isLazy?: boolean;
  /** Set if Glance does not provide the base image, to what is known about it. */
  readonly retired?: 'public' | 'borrowed' | 'borrowed-from-another' | 'unknown' | 'unlisted' | undefined;
  /** The contents that were public under the base image's ID. Default: those of the disk. */
  readonly publicImage?: Buffer;
  readonly hasSpace?: boolean;
  /** Whether `error` occurs after the response to Nova has started. */
  readonly hasBegun?: boolean;
  /** The error with which the disk writer rejects. */
  readonly error?: Error;
  /** Called before the node reads from the device, except in the scan of the base file. */
  readonly beforeReadBack?: () => void;
  readonly beforeHandover?: () => void;
  /** Delays the scan of the base file. Called with the snapshot's manifest. */
  readonly beforeScan?: (manifest: Manifest) => Promise<void>;
}
