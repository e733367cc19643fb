import { execFileSync } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import type { Origin, SkippedItem } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { onlyDiskImages } from '../../src/images/only-disk-images.ts';
import { openDirectory } from '../../src/node/image-sources.ts';

let directory: string;
let files: Origin;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-images-'));
  files = openDirectory(directory);
});
afterEach(async () => {
  await files.close();
  await rm(directory, { recursive: true });
});

async function list(origin: Origin = onlyDiskImages(files)): Promise<{ names: string[]; skipped: SkippedItem[] }> {
  const skipped: SkippedItem[] = [];
  const names = await Array.fromAsync(origin.list({ onSkipped: (item) => skipped.push(item) }), ({ name }) => name);
  return { names, skipped };
}

const BYTES = 2 ** 18;
function noise(marks: Readonly<Record<number, string>> = {}, bytes: number = BYTES): Buffer {
  const data = Buffer.from(createSeededRandom(1).bytes(bytes));
  for (const [offset, text] of Object.entries(marks)) data.write(text, Number(offset), 'latin1');
  return data;
}

const disk = noise({ 510: '\x55\xaa' });
const tar = noise({ 0: 'etc/shadow'.padEnd(100, '\0'), 257: 'ustar' });
const cpio = noise({ 0: '070701' });
const xz = noise({ 0: '\xfd7zXZ\0' });
const elf = (type: string): Buffer => noise({ 0: '\x7fELF', 16: type });
const text = 'password: pässwort\r\n'.repeat(10_000);

test.for<[string, Uint8Array]>([
  ['partitioned', disk],
  ['gpt.bin', noise({ 512: 'EFI PART' })],
  ['rootfs.ext4', noise({ 1080: '\x53\xef' })],
  ['install.iso', noise({ 32769: 'CD001' })],
  ['unmarked.raw', noise()],
  ['blank.IMG', Buffer.alloc(BYTES)],
  ['debian.raw.gz', gzipSync(disk)],
  ['debian.zst', zstdCompressSync(disk)],
  ['debian.qcow2.xz', xz],
  ['initramfs-6.12.img.xz', xz],
  ['noise.raw.gz', gzipSync(noise({}))],
  ['debian.raw.zst', noise({ 0: '\x50\x2a\x4d\x18' })],
  ['flat.vmdk', Buffer.from('# Disk DescriptorFile\nversion=1\n')],
  ['vmlinuz-6.12', noise({ 0: 'MZ', 514: 'HdrS' }, BYTES - 1)],
  ['vmlinux', elf('\x02\0')],
  ['initrd.img-6.12', cpio],
  ['cirros-initramfs', gzipSync(cpio)],
  ['appliance.ova', noise({ 0: 'appliance.ovf\0', 257: 'ustar' })],
])('lists the image %s', async ([name, content]) => {
  await writeFile(join(directory, name), content);
  expect(await list()).toEqual({ names: [name], skipped: [] });
});

describeWith(['qemu-utils'], 'images from qemu-img', () => {
  test('lists every format under any name', async () => {
    const formats = ['parallels', 'qcow', 'qcow2', 'qed', 'vdi', 'vhdx', 'vmdk', 'vpc'];
    for (const format of formats) execFileSync('qemu-img', ['create', '-qf', format, join(directory, format), '1M']);
    expect(await list()).toEqual({ names: formats, skipped: [] });
  });
});

test.for<[string, string | Uint8Array, string]>([
  ['credentials', 'secret\n', 'it is text'],
  ['SHA256SUMS', `${'a'.repeat(64)}  a.raw\n`, 'it is text'],
  ['dump.img', text, 'it is text'],
  ['latin1.img', Buffer.from(text, 'latin1'), 'it is text'],
  ['utf16.img', Buffer.from(`\uFEFF${text}`, 'utf16le'), 'it is text'],
  ['padded.raw', Buffer.concat([Buffer.from('secret\n')], BYTES), 'it is text'],
  ['magic.qcow2', 'XFSB is the start of this note', 'it is text'],
  ['key.raw', noise({}, 2500), 'it is too small'],
  ['empty.raw', '', 'it is empty'],
  ['ibdata1', noise(), 'it has no known format'],
  ['noise.qcow2', noise(), 'it has no known format'],
  ['chance', noise({ 510: '\x55\xaa' }, BYTES + 16), 'it has no known format'],
  ['backup.img', tar, 'it is an archive'],
  ['zip.raw', noise({ 0: 'PK\x03\x04' }), 'it is an archive'],
  ['cpio.img', cpio, 'it is an archive'],
  ['backup.img.gz', gzipSync(tar), 'it is compressed'],
  ['initrd.gz', gzipSync(text), 'it is compressed'],
  ['dump.raw', zstdCompressSync(text), 'it is compressed'],
  ['corrupt.img', noise({ 0: '\x1f\x8b\x08' }), 'it is compressed'],
  ['backup.tar.xz', xz, 'it is compressed'],
  ['ramdisk-secrets.tar.xz', xz, 'it is compressed'],
  ['keystone.img', noise({ 0: 'SQLite format 3\0' }), 'it is a database'],
  ['vault.img', noise({ 0: '\x03\xd9\xa2\x9a' }), 'it is a key store'],
  ['openssl.img', noise({ 0: 'Salted__' }), 'it is encrypted'],
  ['kernel.core', elf('\x04\0'), 'it is a program or core dump'],
])('skips %s', async ([name, content, why]) => {
  await writeFile(join(directory, name), content);
  const reason = expect.stringMatching(`^this is not a disk image: ${why}.* pass the file as an argument`);
  expect(await list()).toEqual({ names: [], skipped: [{ name, reason, isNotImage: true }] });
});

test('reads a file again only after it has changed', async () => {
  let reads = 0;
  const origin = onlyDiskImages({
    ...files,
    open(...args) {
      reads += 1;
      return files.open(...args);
    },
  });
  await writeFile(join(directory, 'a'), disk);
  expect([(await list(origin)).names, (await list(origin)).names, reads]).toEqual([['a'], ['a'], 1]);
  await writeFile(join(directory, 'a'), text);
  expect((await list(origin)).names).toEqual([]);
});

test('lists an image that is still being copied', async () => {
  await writeFile(join(directory, 'a'), disk);
  let appends = 2;
  const growing: Origin = {
    ...files,
    open(...args) {
      appends -= 1;
      if (appends >= 0) appendFileSync(join(directory, 'a'), disk);
      return files.open(...args);
    },
  };
  expect(await list(onlyDiskImages(growing))).toEqual({ names: ['a'], skipped: [] });
});
