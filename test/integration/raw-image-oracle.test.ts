// Tests that a raw image is identical to the output of Nova's fetch_to_raw, and that no raw image is built for an image
// that Nova rejects.
//
//   QUARRY_RAW_IMAGE_MUTANTS=2000 npm run test:all -- raw-image-oracle
import { execFile } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { dedupScope, fixed64k, imageRef, publicScope } from '@quarry/content';
import type { Manifest } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { readCachedImage, writeCachedImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { afterAll, beforeAll, expect, test, vi } from 'vitest';
import { findFormatObstacle } from '../../packages/nova/src/prepare/decide.ts';
import { createSeederWithRawImages } from '../../packages/seeder/test/raw-images/seeder-with-raw-images.ts';
import type { SeederWithRawImages } from '../../packages/seeder/test/raw-images/seeder-with-raw-images.ts';
import { writeQcow2 } from '../../packages/seeder/test/raw-images/write-qcow2.ts';
import { describeWith } from '../setup/describe-with.ts';

const MIB = 2 ** 20;
const MUTANTS = Number(process.env.QUARRY_RAW_IMAGE_MUTANTS ?? 16);
const PUBLISHED = 'raw image published';
const ORACLE = join(import.meta.dirname, '../openstack/fetch-to-raw.py');
const random = createSeededRandom(49_152);
const below = (limit: number): number => Buffer.from(random.bytes(4)).readUInt32LE() % limit;
const CHUNK = 65_536;

/** The locations of each format's headers and tables, as [start, length]. */
const HEADERS: Readonly<Record<string, readonly (readonly [number, number])[]>> = {
  qcow2: [
    [0, 128],
    [0, 128],
    [0x30000, 16],
  ],
  vmdk: [
    [0, 80],
    [512, 400],
  ],
  vdi: [[64, 460]],
  vhdx: [
    [0, 16],
    [0x30000, 80],
    [3 * MIB, 192],
    [3 * MIB + 65_536, 48],
  ],
};

type Image = readonly [name: string, format: string, bytes: Buffer];

/** Returns a disk with a partition table, a hole and a partial last chunk. */
function diskBytes(): Buffer {
  const disk = Buffer.alloc(MIB + 1024);
  disk.set(random.bytes(100_000), 4096);
  return disk.fill('text ', 900_000).fill(0x83, 450, 451).fill(Uint8Array.of(0x55, 0xaa), 510, 512);
}

/**
 * Generates a cluster of data, zeros or both. A few chunks recur in many files, so that raw images also reference parts
 * of other images' packs.
 */
function randomCluster(clusterBytes: number): Buffer {
  const cluster = Buffer.alloc(clusterBytes);
  for (let count = below(4); count > 0; count -= 1) {
    const bytes = below(2) ? random.bytes(CHUNK) : Buffer.alloc(CHUNK, 1 + below(5));
    cluster.set(bytes, below(clusterBytes / CHUNK) * CHUNK);
  }
  return cluster.fill(7, clusterBytes - below(2) * 1000);
}

/**
 * Generates a qcow2 file with its clusters and tables in random order. Both the disk and the file can end mid-cluster.
 */
function randomLayout(): Buffer {
  const clusterBytes = CHUNK * 2 ** (below(2) ? 0 : below(6));
  const count = 1 + below(clusterBytes === CHUNK && below(2) ? 20_000 : 12);
  const randomClusterNumber = (): number => (below(3) ? below(count) : count - 1);
  const numbers = Array.from({ length: 1 + below(6) }, randomClusterNumber);
  const clusters = new Map(numbers.map((number) => [number, randomCluster(clusterBytes)]));
  const virtualBytes = count * clusterBytes - below(2) * below(clusterBytes / 512) * 512;
  const zeroed = Array.from({ length: below(3) }, randomClusterNumber);
  const file = writeQcow2({ virtualBytes, clusters, zeroed, clusterBytes, tablesAfter: below(2) * below(4) });
  const truncations = [0, count * clusterBytes - virtualBytes, below(clusterBytes)];
  return file.subarray(0, file.length - (truncations[below(truncations.length)] ?? 0));
}

function patched(bytes: Buffer, at: number, text: string): Buffer {
  const copy = Buffer.from(bytes);
  copy.write(text, at, 'latin1');
  return copy;
}

/**
 * Clears the bytes after a VMDK's descriptor. qemu-img writes the descriptor twice, each time with a random CID. If the
 * first descriptor was longer, its leftover bytes make Nova reject the image.
 */
function withoutOldDescriptor(vmdk: Buffer): Buffer {
  const end = vmdk.indexOf(0, 512);
  return vmdk.fill(0, end, end + 8);
}

describeWith(['python3-nova', 'qemu-utils', 'Landlock'], 'raw image conversion compared with Nova', () => {
  let root: string;
  let seeder: SeederWithRawImages;
  let withoutQemu: SeederWithRawImages;
  let usual: Image[];
  const run = (file: string, ...args: string[]) => promisify(execFile)(file, args, { cwd: root });
  const convert = async (disk: Buffer, format: string, ...options: string[]): Promise<Buffer> => {
    await writeFile(join(root, 'disk'), disk);
    await run('qemu-img', 'convert', '-f', 'raw', '-O', format, ...options, 'disk', 'made');
    return await readFile(join(root, 'made'));
  };
  const create = async (format: string, ...options: string[]): Promise<Buffer> => {
    await run('qemu-img', 'create', '-f', format, ...options, 'made', '1M');
    return await readFile(join(root, 'made'));
  };
  const bytesOf = (name: string): Buffer => usual.find(([other]) => other === name)?.[2] as Buffer;

  /** Compares with qemu-img, which skips holes, because a corrupt header can specify a huge size. */
  const expectSame = async (...paths: readonly [string, string]): Promise<void> => {
    expect((await stat(paths[0])).size, paths[0]).toBe((await stat(paths[1])).size);
    await run('qemu-img', 'compare', '-f', 'raw', '-F', 'raw', ...paths);
  };

  /**
   * Checks that each published raw image matches Nova's output. Resolves to the seeder's log line for each image name.
   */
  const compare = async (images: readonly Image[]): Promise<Record<string, string>> => {
    const directory = await mkdtemp(join(root, 'images-'));
    const outcomes: Record<string, string> = {};
    for (const [name, format, bytes] of images) {
      await seeder.seed(name, bytes, { format });
      outcomes[name] = await seeder.outcome(name);
    }
    // Give Nova only the images that have a raw image. The others have no output to compare, and some of them reference
    // files that Nova would open.
    const viewed = images.filter(([name]) => outcomes[name] === PUBLISHED);
    for (const [name, , bytes] of viewed) await writeFile(join(directory, name), bytes);
    const list = viewed.map(([name, format]) => ({ path: join(directory, name), format }));
    await writeFile(join(root, 'list'), JSON.stringify(list));
    if (list.length > 0) await run('/usr/bin/python3', ORACLE, 'list', directory);
    for (const [name] of images) {
      const rawImage = await seeder.rawImageOf(name);
      expect(rawImage !== undefined, name).toBe(outcomes[name] === PUBLISHED);
      if (rawImage) await writeCachedImage({ ...seeder, random }, rawImage, join(directory, `${name}.rawImage`));
      if (rawImage) await expectSame(join(directory, `${name}.rawImage`), join(directory, `${name}.base`));
    }
    await rm(directory, { recursive: true });
    return outcomes;
  };

  beforeAll(async () => {
    root = await mkdtemp(join(tmpdir(), 'quarry-raw-image-oracle-'));
    seeder = createSeederWithRawImages(join(root, 'converting'));
    withoutQemu = createSeederWithRawImages(join(root, 'unused'));
    const disk = diskBytes();
    usual = [
      ['raw', 'raw', disk],
      ['odd-raw', 'raw', disk.subarray(0, 200_001)],
      ['qcow2', 'qcow2', await convert(disk, 'qcow2')],
      ['zlib', 'qcow2', await convert(disk, 'qcow2', '-c')],
      ['zstd', 'qcow2', await convert(disk, 'qcow2', '-c', '-o', 'compression_type=zstd')],
      ['version-2', 'qcow2', await convert(disk, 'qcow2', '-o', 'compat=0.10,cluster_size=512')],
      ['vmdk', 'vmdk', withoutOldDescriptor(await convert(disk, 'vmdk'))],
      ['stream', 'vmdk', withoutOldDescriptor(await convert(disk, 'vmdk', '-o', 'subformat=streamOptimized'))],
      ['vdi', 'vdi', await convert(disk, 'vdi')],
      ['vhdx', 'vhdx', await convert(disk, 'vhdx', '-o', 'block_size=1M')],
    ];
  });
  afterAll(async () => {
    await Promise.all([seeder.close(), withoutQemu.close()]);
    expect(await readdir(root)).not.toContain('converting');
    await rm(root, { recursive: true });
  });

  test("matches Nova's output for all common formats, and never produces different data for a corrupt header", async () => {
    const mutants = Array.from({ length: MUTANTS }, (_, index): Image => {
      const [name, format, bytes] = usual[index % usual.length] as Image;
      const [start, length] = HEADERS[format]?.[below(HEADERS[format].length)] ?? [0, 128];
      const mutant = Buffer.from(bytes);
      for (let count = 1 + below(2); count > 0; count -= 1)
        mutant[start + below(length)] = below(2) ? 1 << below(8) : 0;
      return [`${name}-${index}`, format, below(10) === 0 ? mutant.subarray(0, 1 + below(mutant.length)) : mutant];
    });
    const outcomes = await compare([...usual, ...mutants]);
    expect(usual.filter(([name]) => outcomes[name] !== PUBLISHED).map(([name]) => outcomes[name])).toEqual([]);
  });

  /** Generates a qcow2 file as QEMU leaves it after guest writes, or as Nova then extracts it for a snapshot. */
  async function randomWrittenFile(): Promise<Buffer> {
    const clusterBytes = CHUNK * 2 ** (below(2) ? 0 : below(6));
    const variants = ['compat=1.1', 'compat=0.10', 'preallocation=metadata', 'preallocation=full', 'lazy_refcounts=on'];
    const options = `cluster_size=${clusterBytes},${variants[below(variants.length)]}`;
    const virtualBytes = 3 * MIB + below(2) * below(4096) * 512;
    await run('qemu-img', 'create', '-f', 'qcow2', '-o', options, 'written', `${virtualBytes}`);
    const writes = Array.from({ length: 5 }, (_, index) => {
      const at = 512 * (1 + below(virtualBytes / 512 - 1));
      const kind = index < 4 && below(3) === 0 ? '-z' : `-P ${1 + below(255)}`;
      return `write ${kind} ${at} ${Math.min(virtualBytes - at, 512 * (1 + below(1000)))}`;
    });
    await run('qemu-io', ...writes.flatMap((write) => ['-c', write]), 'written');
    if (below(2)) return await readFile(join(root, 'written'));
    await run('qemu-img', 'convert', '-O', 'qcow2', 'written', 'made');
    return await readFile(join(root, 'made'));
  }

  /**
   * Seeds the file without qemu-img. If that produces a raw image, checks that it matches qemu-img's output and adds
   * almost no data to the cache.
   */
  async function checkFromTables(name: string, file: Buffer): Promise<{ isFixed: boolean; hasRawImage: boolean }> {
    vi.stubEnv('PATH', '');
    const owner = below(2) ? publicScope : dedupScope('project:a');
    const seeded = await withoutQemu.seed(name, file, { format: 'qcow2', dedupScope: owner });
    const before = withoutQemu.cache.usage().presentBytes;
    await vi.waitUntil(() => !withoutQemu.builder().isBuilding(imageRef(name)), { timeout: 60_000, interval: 1 });
    vi.unstubAllEnvs();
    const rawImage = await withoutQemu.rawImageOf(name);
    if (rawImage) {
      expect(withoutQemu.cache.usage().presentBytes - before, name).toBeLessThanOrEqual(2 * CHUNK);
      await writeFile(join(root, 'drawn'), file);
      await run('qemu-img', 'convert', '-f', 'qcow2', '-O', 'raw', 'drawn', 'drawn.raw');
      await writeCachedImage({ ...withoutQemu, random }, rawImage, join(root, `${name}.rawImage`));
      await expectSame(join(root, `${name}.rawImage`), join(root, 'drawn.raw'));
      await rm(join(root, `${name}.rawImage`));
    }
    seeded.release();
    if (withoutQemu.cache.usage().cachedBytes > 64 * MIB) await withoutQemu.cache.evict(0);
    return { isFixed: seeded.manifest.chunker.name === fixed64k.name, hasRawImage: rawImage !== undefined };
  }

  test('builds the raw image from the qcow2 tables for every uncompressed file written by QEMU', async () => {
    for (let index = 0; index < MUTANTS; index += 1)
      expect((await checkFromTables(`written-${index}`, await randomWrittenFile())).hasRawImage, `${index}`).toBe(true);
  });

  test('builds the raw image from the qcow2 tables for every cluster layout that uses fixed 64 KiB chunking', async () => {
    let rawImages = 0;
    for (let index = 0; index < 3 * MUTANTS; index += 1) {
      const { isFixed, hasRawImage } = await checkFromTables(`layout-${index}`, randomLayout());
      expect(hasRawImage, `${index}`).toBe(isFixed);
      rawImages += Number(hasRawImage);
    }
    expect(rawImages).toBeGreaterThan(2 * MUTANTS);
  });

  test('builds a raw image from a corrupt header or table only if qemu-img reads the same disk contents', async () => {
    const file = bytesOf('qcow2');
    const places = [
      [0, 128],
      [0, 128],
      [496, 16],
      [3 * CHUNK, 8],
      [4 * CHUNK, 24],
    ] as const;
    let rawImages = 0;
    for (let index = 0; index < 10 * MUTANTS; index += 1) {
      const [start, length] = places[below(places.length)] ?? places[0];
      const mutant = Buffer.from(file);
      const at = start + below(length);
      mutant[at] = (mutant[at] ?? 0) ^ (1 << below(8));
      rawImages += Number((await checkFromTables(`damaged-${index}`, mutant)).hasRawImage);
    }
    expect(rawImages).toBeGreaterThan(MUTANTS / 2);
  });

  test('builds no raw image for an image that references another file or that Nova would not accept as is', async () => {
    const secret = join(root, 'secret');
    await writeFile(secret, Buffer.alloc(MIB, 'secret'));
    const [qcow2, vmdk, disk] = [bytesOf('qcow2'), bytesOf('vmdk'), bytesOf('raw')];
    const descriptor = `version=1\nCID=1\ncreateType="monolithicFlat"\nRW 2048 FLAT "${secret}" 0\n`;
    const withDataFile = await create('qcow2', '-o', `data_file=${join(root, 'data')}`);
    const cases: readonly (readonly [reason: string, format: string, bytes: Buffer])[] = [
      ['has a backing file', 'qcow2', await create('qcow2', '-b', secret, '-F', 'raw')],
      ['has an external data file', 'qcow2', withDataFile],
      ['references a backing file or an external data file', 'qcow2', patched(withDataFile, 79, '\0')],
      ['does not recognize', 'qcow2', await create('qcow2', '-o', 'extended_l2=on')],
      ['encrypted', 'qcow2', patched(qcow2, 35, '\x01')],
      ['version 1', 'qcow2', await create('qcow')],
      ['both qcow2 and iso', 'qcow2', patched(qcow2, 32_769, 'CD001')],
      ['partition table in its qcow2 header', 'qcow2', patched(qcow2, 510, '\x55\xaa')],
      ['qemu-img info failed', 'qcow2', patched(qcow2, 36, '\x7f\xff\xff\xff')],
      ['content is qcow2', 'raw', qcow2],
      ['content is raw', 'qcow2', disk],
      ['content is raw', 'ami', disk],
      ['content is vmdk', 'raw', Buffer.from(descriptor.padEnd(1024))],
      ['content is parallels', 'raw', await create('parallels')],
      ['format qed is not supported', 'qed', await create('qed')],
      ['format parallels is not supported', 'parallels', await create('parallels')],
      ['format vhd is not supported', 'vhd', await create('vpc')],
      ['format vhd is not supported', 'vhd', patched(await create('vpc'), 63, '\x04')], // has a parent file
      ['content is raw', 'vhd', await create('vpc', '-o', 'subformat=fixed')],
      ['format iso is not supported', 'iso', patched(disk, 32_769, 'CD001')],
      ['references other files', 'vmdk', Buffer.from(descriptor.padEnd(1024))],
      ['references other files', 'vmdk', patched(patched(vmdk, 12, '\0'.repeat(8)), 512, descriptor)],
      ['parent file', 'vmdk', patched(patched(vmdk, 36, '\x01'), 2048, `parentFileNameHint="${secret}"`)],
      ['VMDK type is neither', 'vmdk', patched(vmdk, vmdk.indexOf('monolithicSparse'), 'vmfs')],
      ['looks like an image in qcow2 format', 'qcow2', await convert(qcow2, 'qcow2')],
      ['looks like an image in iso format', 'qcow2', await convert(patched(disk, 32_769, 'CD001'), 'qcow2')],
      ['would expand', 'qcow2', await makeBomb()],
    ];
    const outcomes = await compare(cases.map(([, format, bytes], index) => [`hostile-${index}`, format, bytes]));
    expect(Object.values(outcomes)).toEqual(cases.map(([reason]) => expect.stringContaining(reason)));
  });

  test('builds the raw image of a disk with a nonstandard partition table, and leaves its inspection to Nova', async () => {
    const disk = patched(bytesOf('raw'), 446, '\0\0\x01\0\xee\xfe\xff\xff\x01\0\0\0');
    const outcomes = await compare([
      ['parted', 'qcow2', await convert(disk, 'qcow2')],
      ['parted-compressed', 'qcow2', await convert(disk, 'qcow2', '-c')],
    ]);
    expect(outcomes).toEqual({ parted: PUBLISHED, 'parted-compressed': PUBLISHED });
  });

  test('keeps the footer of a fixed-size VHD that is declared as raw, as Nova does', async () => {
    const fixedVhd = await convert(bytesOf('raw'), 'vpc', '-o', 'subformat=fixed,force_size=on');
    expect(await compare([['vhd-as-raw', 'raw', fixedVhd]])).toEqual({ 'vhd-as-raw': PUBLISHED });
    expect(findFormatObstacle({ diskFormat: 'vhd' } as GlanceImage)).toBe("the image's format is vhd");
  });

  test('counts repeated VHDX blocks toward the expanded size, but not holes', async () => {
    await run('qemu-img', 'create', '-f', 'vhdx', '-o', 'block_size=1M', 'thin', '512M');
    await run('qemu-io', '-c', 'write -P 1 0 64k', 'thin');
    const file = await readFile(join(root, 'thin'));
    const tableAt = 2 * MIB;
    const bomb = Buffer.from(file).fill(file.subarray(tableAt, tableAt + 8), tableAt, tableAt + 512 * 8);
    const outcomes = await compare([
      ['thin', 'vhdx', file],
      ['repeated', 'vhdx', bomb],
    ]);
    expect(outcomes).toEqual({ thin: PUBLISHED, repeated: expect.stringContaining('would expand') });
  });

  /** Creates a qcow2 file in which every L2 entry points to the same cluster, so that it expands to 512 MiB of data. */
  async function makeBomb(): Promise<Buffer> {
    await run('qemu-img', 'create', '-f', 'qcow2', 'bomb', '8G');
    await run('qemu-io', '-c', 'write -P 1 0 64k', 'bomb');
    const bomb = await readFile(join(root, 'bomb'));
    const l1 = bomb.readUInt32BE(44);
    const l2 = bomb.readUInt32BE(l1 + 4);
    return bomb.fill(Buffer.from(bomb.subarray(l2, l2 + 8)), l2, l2 + 65_536);
  }

  test('converts a sparse 50 GiB disk with its data at the correct offsets, using cache space only for that data', async () => {
    const offsets = [65_536, 17 * MIB, 20_000 * MIB, 51_200 * MIB - 65_536];
    await run('qemu-img', 'create', '-f', 'qcow2', 'sparse', '50G');
    await run('qemu-io', ...offsets.flatMap((at, index) => ['-c', `write -P ${index + 1} ${at} 64k`]), 'sparse');
    seeder.limits.maxBytes = seeder.cache.usage().cachedBytes + 16 * MIB;
    await seeder.seed('sparse', await readFile(join(root, 'sparse')), { format: 'qcow2' });
    expect(await seeder.outcome('sparse')).toBe(PUBLISHED);
    const rawImage = (await seeder.rawImageOf('sparse')) as Manifest;
    const found: (readonly number[])[] = [];
    for await (const { offset, bytes } of readCachedImage(seeder, rawImage))
      if (bytes) found.push([offset, bytes.length, ...new Set(bytes)]);
    expect([rawImage.imageBytes, found]).toEqual([51_200 * MIB, offsets.map((at, index) => [at, 65_536, index + 1])]);
  });
});
