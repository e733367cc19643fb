// Hosts boot at the same time from an image that only the seeder has. Each replays the reads of a real boot.
//
//   QUARRY_BOOT_HOSTS=20 npm test -- lazy-boot-storm
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { open, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { messageOf } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { listImages, showMetrics, showStatus } from '../../packages/daemon/src/control/control-api.ts';
import { openMounted } from '../../packages/daemon/src/features/mount/api.ts';
import { createRangeClient } from '../../packages/files/src/mount/range-client.ts';
import { lazyRawPath, maxLazyRangeBytes } from '../../packages/files/src/protocol/lazy-protocol.ts';
import { createCluster, type Member } from './support/cluster.ts';
import { until } from './support/until.ts';

interface Range {
  readonly offset: number;
  readonly length: number;
}

const HOSTS = Number(process.env.QUARRY_BOOT_HOSTS ?? 0);
const TIMEOUT_MS = 100_000 * HOSTS;
const MAX_COPIES = 1.2;
const RETRY_MS = 200;
const SECTOR_BYTES = 512;
const recording = await readFile(new URL('support/debian-boot.txt', import.meta.url), 'utf8');

/** The ranges in the lines of the recording that begin with this word, in parts that FUSE would send. */
function* rangesOf(word: 'data' | 'read'): Generator<Range> {
  const lines = recording.split('\n').filter((line) => line.startsWith(word));
  for (const [, first, count] of lines.join().matchAll(/(\d+)\+(\d+)/g)) {
    const end = (Number(first) + Number(count)) * SECTOR_BYTES;
    for (let offset = Number(first) * SECTOR_BYTES; offset < end; offset += maxLazyRangeBytes)
      yield { offset, length: Math.min(maxLazyRangeBytes, end - offset) };
  }
}

/** Writes random bytes where the recorded disk has data, so that neither compression nor equal chunks help. */
async function writeDisk(path: string): Promise<void> {
  await using file = await open(path, 'w');
  await file.truncate(Number(/^size (\d+)$/m.exec(recording)?.[1]) * SECTOR_BYTES);
  for (const { offset, length } of rangesOf('data')) await file.write(randomBytes(length), { position: offset });
}

async function readRange(path: string, { offset, length }: Range): Promise<Buffer> {
  await using file = await open(path);
  return (await file.read(Buffer.alloc(length), { position: offset })).buffer;
}

/** The guest never pauses, so the download in the background gets as little ahead of it as possible. */
async function boot({ client }: Member, disk: string, signal: AbortSignal): Promise<void> {
  const request = { image: 'debian.raw', path: '/somewhere', timeoutMs: TIMEOUT_MS };
  const awaitRetry = (error: unknown): Promise<undefined> => {
    process.stdout.write(`a request is repeated: ${messageOf(error)}\n`);
    return setTimeout(RETRY_MS, undefined, { signal });
  };
  // With many daemons on few cores, the search for a descriptor can time out.
  const openFile = () => client.call(openMounted, request).catch(awaitRetry);
  let file = await openFile();
  while (!file) file = await openFile();
  const { socket, name, directory, bytes } = file;
  const reader = createRangeClient(socket);
  onTestFinished(() => reader.forget(name));
  for (const range of rangesOf('read')) {
    let read: Uint8Array | undefined;
    // As `quarry files` does, it repeats a failed request until the file is complete.
    while (!read && !existsSync(lazyRawPath(directory, name)))
      read = await reader.read({ name, ...range }, bytes, { signal }).catch(awaitRetry);
    if (!read) break;
    expect((await readRange(disk, range)).equals(read)).toBe(true);
  }
  const listLazy = async () => (await client.call(showStatus)).lazyFiles;
  await expect.poll(listLazy, { timeout: TIMEOUT_MS, interval: 1000 }).toEqual([]);
}

// The result depends on the speed of the machine, so this runs only on request.
test.runIf(HOSTS > 0)(
  `the seeder sends at most ${MAX_COPIES} copies to ${HOSTS} hosts`,
  { timeout: TIMEOUT_MS },
  async ({ signal }) => {
    const cluster = await createCluster();
    onTestFinished(() => cluster.stop());
    const disk = join(cluster.root, 'debian.raw');
    await writeDisk(disk);
    const seeder = await cluster.startSeeder([disk]);
    await until(async () => (await seeder.client.call(listImages, {})).some((image) => 'guestViewBytes' in image));
    const hosts: Member[] = [];
    while (hosts.length < HOSTS)
      hosts.push(await cluster.startNode(`host-${hosts.length}`, ['--bootstrap', seeder.address]));
    for (const { client } of hosts)
      await until(async () => (await client.call(showStatus)).tracker?.peer === seeder.id);

    await Promise.all(hosts.map((host) => boot(host, disk, signal)));

    const sentBytes = Number(/^quarry_sent_plain_bytes_total (\d+)$/m.exec(await seeder.client.call(showMetrics))?.[1]);
    const copies = sentBytes / rangesOf('data').reduce((sum, { length }) => sum + length, 0);
    process.stdout.write(`${HOSTS} hosts: the seeder has sent ${copies.toFixed(3)} copies\n`);
    expect(copies).toBeGreaterThanOrEqual(1);
    expect(copies).toBeLessThanOrEqual(MAX_COPIES);
  },
);
