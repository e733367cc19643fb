// Several hosts boot concurrently from an image that only the seeder stores. Each host replays the reads recorded
// during a real boot. By default, three hosts boot a scaled-down disk. This command uses the full size:
//
//   QUARRY_BOOT_HOSTS=20 npm test -- lazy-boot-storm     # as root
import { randomBytes } from 'node:crypto';
import { constants, mkdtempDisposable, open, readFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { showStatus } from '@quarry/daemon';
import { findMissingForFuse, readMetric, runToEnd, startSmallSite, type LazyHost } from '@quarry/rig';
import { expect, test } from 'vitest';
import { maxLazyRangeBytes } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { describeIf } from '../setup/describe-with.ts';
import { openLazyBase } from './support/lazy-bases.ts';
import { imageOfBytes, startSmallGlance } from './support/small-glance.ts';

interface Range {
  readonly offset: number;
  readonly length: number;
}

const IS_FULL_SIZE = process.env.QUARRY_BOOT_HOSTS !== undefined;
const HOSTS = Number(process.env.QUARRY_BOOT_HOSTS ?? 3);
const SCALE = IS_FULL_SIZE ? 1 : 1 / 16;
const TIMEOUT_MS = 100_000 * HOSTS;
/**
 * Without sharing, the seeder would send one copy per host. It also replaces a host that keeps a guest waiting, so the
 * tighter limit holds only on a machine that is fast enough.
 */
const MAX_AMPLIFICATION = IS_FULL_SIZE ? 1.2 : 2;
const SECTOR_BYTES = 512;
const recording = await readFile(new URL('support/debian-boot.txt', import.meta.url), 'utf8');

const bytesOf = (sectors: number, round = Math.ceil): number => round(sectors * SCALE) * SECTOR_BYTES;

/** Yields the ranges from the recording's `data` or `read` lines, split to the maximum size of a FUSE request. */
function* rangesOf(word: 'data' | 'read'): Generator<Range> {
  const lines = recording.split('\n').filter((line) => line.startsWith(word));
  for (const [, first, count] of lines.join().matchAll(/(\d+)\+(\d+)/g)) {
    const end = bytesOf(Number(first) + Number(count));
    for (let offset = bytesOf(Number(first), Math.floor); offset < end; offset += maxLazyRangeBytes)
      yield { offset, length: Math.min(maxLazyRangeBytes, end - offset) };
  }
}

/** Writes random bytes wherever the recorded disk has data, so that neither compression nor deduplication helps. */
async function writeDisk(path: string): Promise<void> {
  await using file = await open(path, 'w');
  await file.truncate(bytesOf(Number(/^size (\d+)$/m.exec(recording)?.[1])));
  for (const { offset, length } of rangesOf('data')) await file.write(randomBytes(length), { position: offset });
}

async function readRange(path: string, { offset, length }: Range): Promise<Buffer> {
  await using file = await open(path);
  return (await file.read(Buffer.alloc(length), { position: offset })).buffer;
}

/** Replays the guest's reads without pausing, so that the background download gets as little head start as possible. */
async function boot(host: LazyHost, image: string, disk: string): Promise<void> {
  const { path } = await openLazyBase(host, image);
  // Bypass the page cache, as QEMU does, so that the kernel does not read ahead.
  await using base = await open(path, constants.O_DIRECT);
  const target = Buffer.alloc(maxLazyRangeBytes);
  for (const range of rangesOf('read')) {
    const { bytesRead } = await base.read(target, 0, range.length, range.offset);
    expect((await readRange(disk, range)).equals(target.subarray(0, bytesRead))).toBe(true);
  }
  const listLazy = async () => (await host.node().client.call(showStatus)).lazyFiles;
  await expect.poll(listLazy, { timeout: TIMEOUT_MS, interval: 250 }).toEqual([]);
}

describeIf(findMissingForFuse(), 'a boot storm', () => {
  test(`the seeder sends at most ${MAX_AMPLIFICATION}x the image's data when ${HOSTS} hosts boot concurrently`, {
    timeout: TIMEOUT_MS,
  }, async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), 'quarry-boot-'));
    const disk = join(directory.path, 'debian.raw');
    await writeDisk(disk);
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', disk, `${disk}.qcow2`]);
    const image = imageOfBytes(await readFile(`${disk}.qcow2`), 'public');
    await using site = await startSmallSite(await startSmallGlance([{ ...image, fields: { name: 'debian' } }]));
    const { seeder } = site;
    await seeder.seed(image.id, { getsRawImage: true });
    const hosts = await Array.fromAsync({ length: HOSTS }, (_, at) => site.startLazyHost(`host-${at}`));

    await Promise.all(hosts.map((host) => boot(host, image.id, disk)));

    const sentBytes = await readMetric(seeder, 'quarry_sent_uncompressed_bytes_total');
    const amplification = sentBytes / rangesOf('data').reduce((sum, { length }) => sum + length, 0);

    process.stdout.write(`${HOSTS} hosts: the seeder sent ${amplification.toFixed(3)}x the image's data\n`);
    expect(amplification).toBeGreaterThanOrEqual(1);
    expect(amplification).toBeLessThanOrEqual(MAX_AMPLIFICATION);
  });
});
