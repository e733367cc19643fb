// Several hosts boot concurrently from an image that only the seeder stores. Each host replays the reads recorded
// during a real boot.
//
//   QUARRY_BOOT_HOSTS=20 npm test -- lazy-boot-storm     # as root
import { randomBytes } from 'node:crypto';
import { constants, open, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, runToEnd, startGatewayNode, startGlanceSeeder, until, type GatewayNode } from '@quarry/rig';
import { expect, onTestFinished, test } from 'vitest';
import { showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { maxLazyRangeBytes } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { startLazyHost, type LazyBase, type LazyHost } from './support/lazy-host.ts';
import { imageOfBytes, startSmallGlance } from './support/small-glance.ts';

interface Range {
  readonly offset: number;
  readonly length: number;
}

const HOSTS = Number(process.env.QUARRY_BOOT_HOSTS ?? 0);
const TIMEOUT_MS = 100_000 * HOSTS;
const MAX_AMPLIFICATION = 1.2;
const SECTOR_BYTES = 512;
const recording = await readFile(new URL('support/debian-boot.txt', import.meta.url), 'utf8');

/** Yields the ranges from the recording's `data` or `read` lines, split to the maximum size of a FUSE request. */
function* rangesOf(word: 'data' | 'read'): Generator<Range> {
  const lines = recording.split('\n').filter((line) => line.startsWith(word));
  for (const [, first, count] of lines.join().matchAll(/(\d+)\+(\d+)/g)) {
    const end = (Number(first) + Number(count)) * SECTOR_BYTES;
    for (let offset = Number(first) * SECTOR_BYTES; offset < end; offset += maxLazyRangeBytes)
      yield { offset, length: Math.min(maxLazyRangeBytes, end - offset) };
  }
}

/** Writes random bytes wherever the recorded disk has data, so that neither compression nor deduplication helps. */
async function writeDisk(path: string): Promise<void> {
  await using file = await open(path, 'w');
  await file.truncate(Number(/^size (\d+)$/m.exec(recording)?.[1]) * SECTOR_BYTES);
  for (const { offset, length } of rangesOf('data')) await file.write(randomBytes(length), { position: offset });
}

async function readRange(path: string, { offset, length }: Range): Promise<Buffer> {
  await using file = await open(path);
  return (await file.read(Buffer.alloc(length), { position: offset })).buffer;
}

/** Replays the guest's reads without pausing, so that the background download gets as little head start as possible. */
async function boot({ client }: GatewayNode, { path }: LazyBase, disk: string): Promise<void> {
  // Bypass the page cache, as QEMU does, so that the kernel does not read ahead.
  await using base = await open(path, constants.O_DIRECT);
  const target = Buffer.alloc(maxLazyRangeBytes);
  for (const range of rangesOf('read')) {
    const { bytesRead } = await base.read(target, 0, range.length, range.offset);
    expect((await readRange(disk, range)).equals(target.subarray(0, bytesRead))).toBe(true);
  }
  const listLazy = async () => (await client.call(showStatus)).lazyFiles;
  await expect.poll(listLazy, { timeout: TIMEOUT_MS, interval: 1000 }).toEqual([]);
}

// The result depends on the machine's speed, so this test is opt-in.
test.runIf(HOSTS > 0)(
  `the seeder sends at most ${MAX_AMPLIFICATION}x the image's data when ${HOSTS} hosts boot concurrently`,
  { timeout: TIMEOUT_MS },
  async () => {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    const disk = join(cluster.root, 'debian.raw');
    await writeDisk(disk);
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', disk, `${disk}.qcow2`]);
    const image = imageOfBytes(await readFile(`${disk}.qcow2`), 'public');
    const glance = await startSmallGlance([{ ...image, fields: { name: 'debian' } }]);
    onTestFinished(glance.stop);
    const seeder = await startGlanceSeeder(cluster, glance.url);
    await seeder.seed(image.id, { getsRawImage: true });
    await using started = new AsyncDisposableStack();
    const hosts = new Map<GatewayNode, LazyHost>();
    while (hosts.size < HOSTS) {
      const name = `host-${hosts.size}`;
      const host = started.use(await startLazyHost(cluster, name));
      hosts.set(await startGatewayNode(cluster, name, glance.url, [...seeder.joining, ...host.flags]), host);
    }
    for (const { client } of hosts.keys())
      await until(async () => (await client.call(showStatus)).tracker?.peer === seeder.id);

    await Promise.all([...hosts].map(async ([node, host]) => boot(node, await host.open(node, image.id), disk)));

    const sentBytes = Number(
      /^quarry_sent_uncompressed_bytes_total (\d+)$/m.exec(await seeder.member().client.call(showMetrics))?.[1],
    );
    const amplification = sentBytes / rangesOf('data').reduce((sum, { length }) => sum + length, 0);
    process.stdout.write(`${HOSTS} hosts: the seeder sent ${amplification.toFixed(3)}x the image's data\n`);
    expect(amplification).toBeGreaterThanOrEqual(1);
    expect(amplification).toBeLessThanOrEqual(MAX_AMPLIFICATION);
  },
);
