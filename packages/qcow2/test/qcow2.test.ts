// These tests validate the package against QEMU's own tools.
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { describeWith } from '../../../test/setup/describe-with.ts';
import { CLUSTER_BYTES, encodeDisk, openClusters, Qcow2Error, readGuestRuns } from '../src/index.ts';

const MIB = 2 ** 20;

function clustersOf(file: Buffer, clusters: readonly number[]): Buffer {
  const padded = clusters.map((cluster) => {
    const bytes = Buffer.alloc(CLUSTER_BYTES);
    file.copy(bytes, 0, cluster * CLUSTER_BYTES, (cluster + 1) * CLUSTER_BYTES);
    return bytes;
  });
  return Buffer.concat(padded);
}

/** `clusters` maps each guest cluster to the file cluster that stores its data, or to 0 if it has none. */
async function mapOf(file: Buffer): Promise<{ readonly virtualBytes: number; readonly clusters: Uint32Array }> {
  const read = async (offset: number, length: number) =>
    Buffer.concat([file.subarray(offset, offset + length)], length);
  const { virtualBytes, tables } = await readGuestRuns({ fileBytes: file.length, read });
  const clusters = new Uint32Array(Math.ceil(virtualBytes / CLUSTER_BYTES));
  for (const { guestOffset, fileOffset, length } of (await Array.fromAsync(tables)).flat())
    for (let at = 0; at < length; at += CLUSTER_BYTES)
      clusters[(guestOffset + at) / CLUSTER_BYTES] = (fileOffset + at) / CLUSTER_BYTES;
  return { virtualBytes, clusters };
}

describeWith(['qemu-utils'], 'qcow2', () => {
  let cwd = '';
  const run = (command: string, ...args: string[]): string => execFileSync(command, args, { cwd, encoding: 'utf8' });
  const create = (name: string, size: string | number, ...options: string[]): string =>
    run('qemu-img', 'create', '-q', '-f', 'qcow2', ...options, name, String(size));
  const write = (name: string, ...writes: string[]): string =>
    run('qemu-io', '-f', 'qcow2', ...writes.flatMap((each) => ['-c', `write ${each}`]), name);

  beforeAll(() => {
    cwd = mkdtempSync(join(tmpdir(), 'quarry-qcow2-'));
  });
  afterAll(() => rmSync(cwd, { recursive: true }));

  test('reads the clusters of a compressed image correctly in any order', async () => {
    const masks = [0x0f, 0xff, 0x01, 0x7f, 0xff, 0x03];
    const data = Buffer.concat(masks.map((mask) => randomBytes(4 * CLUSTER_BYTES).map((byte) => byte & mask)));
    writeFileSync(join(cwd, 'data'), data);
    const starts = [1100 * MIB, 511.5 * MIB, 0];
    create('plain.qcow2', 1100 * MIB + data.length);
    write('plain.qcow2', ...starts.map((start) => `-s data ${start} ${data.length}`));
    run('qemu-img', 'convert', '-c', '-O', 'qcow2', 'plain.qcow2', 'compressed.qcow2');
    const file = readFileSync(join(cwd, 'compressed.qcow2'));
    const read = async (offset: number, length: number) =>
      Buffer.concat([file.subarray(offset, offset + length)], length);
    const readCluster = await openClusters({ fileBytes: file.length, read });
    for (const start of starts)
      for (let at = 0; at < data.length; at += CLUSTER_BYTES)
        expect(Buffer.compare(await readCluster(start + at), data.subarray(at, at + CLUSTER_BYTES))).toBe(0);
  });

  test.for([
    ['that ends in the middle of a cluster', 3 * MIB + 1536, ['-P 1 0 64k', '-P 2 100k 300k', '-P 3 3M 1536']],
    ['with no data', 3 * MIB, []],
    ['with zeroed clusters', 3 * MIB, ['-P 1 0 3M', '-z 64k 128k', '-z -u 1M 64k', '-P 4 2M 1k']],
    ['with several L2 tables', 1700 * MIB, ['-P 1 0 64k', '-P 2 511M 2M', '-P 3 1699M 1M']],
  ] as const)('rebuilds an identical disk from the cluster map of an image %s', async ([, size, writes]) => {
    create('image.qcow2', size);
    if (writes.length > 0) write('image.qcow2', ...writes);
    writeFileSync(join(cwd, 'base.raw'), Buffer.alloc(4 * MIB, 7));
    const image = readFileSync(join(cwd, 'image.qcow2'));

    const { virtualBytes, clusters } = await mapOf(image);
    expect(virtualBytes).toBe(size);
    const data = Uint32Array.from(clusters.keys().filter((guest) => clusters[guest] !== 0));
    const { head, fileBytes } = encodeDisk({
      virtualBytes,
      backingFile: 'base.raw',
      data,
      zeroed: Uint32Array.from(clusters.keys().filter((guest) => clusters[guest] === 0)),
    });
    const bytes = clustersOf(
      image,
      Array.from(data, (guest) => clusters[guest] ?? 0),
    );
    const file = Buffer.concat([...head, bytes]);
    expect(file.length).toBe(fileBytes);
    writeFileSync(join(cwd, 'disk.qcow2'), file);

    expect(run('qemu-img', 'compare', 'image.qcow2', 'disk.qcow2')).toContain('Images are identical.');
    expect(run('qemu-img', 'check', 'disk.qcow2')).toContain('No errors were found on the image.');
    expect(JSON.parse(run('qemu-img', 'info', '--output=json', 'disk.qcow2'))).toMatchObject({
      'virtual-size': size,
      'backing-filename': 'base.raw',
      'backing-filename-format': 'raw',
    });
  });

  test('an overlay reads from the backing file any cluster that it neither stores nor zeroes', () => {
    const base = Buffer.concat(Array.from({ length: 40 }, (_, i) => Buffer.alloc(CLUSTER_BYTES, i + 1)));
    writeFileSync(join(cwd, 'base.raw'), base);
    const { head } = encodeDisk({
      virtualBytes: base.length,
      backingFile: 'base.raw',
      data: Uint32Array.of(3, 20),
      zeroed: Uint32Array.of(39),
    });
    writeFileSync(
      join(cwd, 'disk.qcow2'),
      Buffer.concat([...head, Buffer.alloc(CLUSTER_BYTES, 'b'), Buffer.alloc(CLUSTER_BYTES, 'a')]),
    );
    run('qemu-img', 'convert', '-O', 'raw', 'disk.qcow2', 'disk.raw');
    base.fill('a', 20 * CLUSTER_BYTES, 21 * CLUSTER_BYTES);
    base.fill('b', 3 * CLUSTER_BYTES, 4 * CLUSTER_BYTES);
    base.fill(0, 39 * CLUSTER_BYTES);
    expect(readFileSync(join(cwd, 'disk.raw')).equals(base)).toBe(true);
  });

  test.for([
    ['clusters smaller than 64 KiB', ['-o', 'cluster_size=32k'], 'its cluster size is not between 64 KiB and 2 MiB'],
    ['subclusters', ['-o', 'extended_l2=on'], 'it uses subclusters'],
    ['a backing file', ['-b', 'plain.qcow2', '-F', 'qcow2'], 'it has a backing file'],
    ['an external data file', ['-o', 'data_file=data.raw'], 'it uses an external data file'],
  ] as const)('rejects an image with %s', async ([, options, reason]) => {
    create('plain.qcow2', MIB);
    create('odd.qcow2', MIB, ...options);
    const refusal = await mapOf(readFileSync(join(cwd, 'odd.qcow2'))).catch((error: unknown) => error);
    expect(refusal).toBeInstanceOf(Qcow2Error);
    expect(refusal).toMatchObject({ code: 'QCOW2_UNSUPPORTED', message: expect.stringContaining(reason) });
  });

  test('readGuestRuns rejects a compressed image', async () => {
    create('plain.qcow2', MIB);
    write('plain.qcow2', '-P 1 0 64k');
    run('qemu-img', 'convert', '-c', '-O', 'qcow2', 'plain.qcow2', 'small.qcow2');
    await expect(mapOf(readFileSync(join(cwd, 'small.qcow2')))).rejects.toThrow('it is compressed');
  });

  test('rejects an image with corrupt tables or invalid sizes', async () => {
    create('plain.qcow2', MIB);
    write('plain.qcow2', '-P 1 0 64k');
    const image = readFileSync(join(cwd, 'plain.qcow2'));
    const l1 = Number(image.readBigUInt64BE(40));
    const l2 = Number(image.readBigUInt64BE(l1) & 0xffffffffffffffn);
    for (const [at, value, reason] of [
      [0, 1n, 'it is not a qcow2 image'],
      [24, 2n ** 40n, 'its L1 table is too short'],
      [40, 2n ** 50n, 'invalid offset or size'],
      [l1, 2n ** 63n + 2n ** 50n, 'outside of the file'],
      [l2, 2n ** 63n + 512n, 'outside of the file'],
      [24, 1000n, 'not a positive multiple of the sector size'],
      [l1, BigInt(l2) + 1n, 'outside of the file'],
      [l2, 2n ** 56n + BigInt(l2 + CLUSTER_BYTES), 'unknown flags'],
      [l2, BigInt(l1), 'it references the same cluster twice'],
      [l2 + 8, image.readBigUInt64BE(l2), 'it references the same cluster twice'],
    ] as const) {
      const damaged = Buffer.from(image);
      damaged.writeBigUInt64BE(value, at);
      await expect(mapOf(damaged)).rejects.toThrow(reason);
    }
  });
});
