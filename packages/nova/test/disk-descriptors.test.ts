// Invariant: whatever descriptors and ranges the daemon sends, they affect only the data clusters of the new disk.
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, existsSync, openSync, readdirSync, readlinkSync } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { request as httpRequest, type IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { silentLogger } from '@quarry/runtime';
import { detachSocket, sendMessage, tryLock } from '@quarry/runtime/linux';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { noise } from '../../image/test/support/any-image.ts';
import { END_OF_BATCHES } from '../src/writer/disk-messages.ts';
import { lockPathOf, withNovaLock } from '../src/writer/nova-locks.ts';
import { createWriterServer } from '../src/writer/writer-server.ts';
import type { DiskWriter } from '../src/writer/disk-writer.ts';
import { writeDisk } from '../src/writer/write-disk.ts';
import { createNovaHost, diskFileDeps, flatDiskOf, qcow2Of, snapshot } from './support/nova-host.ts';

const CLUSTER = 65536;
const CLUSTERS = 3;
const DISK_BYTES = CLUSTERS * CLUSTER;
const O_PATH = 0o10000000;
const own = noise(2 * DISK_BYTES, 1);
const secret = noise(2 * DISK_BYTES, 2);

/** Starts the server with a minimal disk writer that only writes the disk. */
async function start() {
  const host = await createNovaHost();
  const at = (name: string): string => join(host.nova.instancesPath, name);
  const place: DiskWriter['place'] = async ({ rawBytes, disk }) => {
    if (disk)
      await writeDisk(diskFileDeps, { path: at('disk'), virtualBytes: rawBytes, backingFile: undefined }, disk, {});
    return undefined;
  };
  const server = createWriterServer({ place } as DiskWriter, silentLogger);
  await once(server.listen(at('socket')), 'listening');
  onTestFinished(() => server[Symbol.asyncDispose]().then(() => host.remove()));
  const post = (path: string, headers = {}) =>
    httpRequest({ socketPath: at('socket'), method: 'POST', path, headers, agent: false }).on('error', () => {});

  /** Sends one batch with an arbitrary table, and the digests of `data`. Resolves to the error code, if any. */
  const send = async (
    fds: readonly number[],
    table: readonly number[],
    data: Buffer = own,
    path = '/place-disk',
  ): Promise<string | undefined> => {
    const upgrading = post('/c', { connection: 'upgrade', upgrade: 'descriptors' }).end();
    const channel = detachSocket((await once(upgrading, 'upgrade'))[1] as Socket);
    using _closing = { [Symbol.dispose]: () => closeSync(channel) };
    const query = `instance=i&rawBytes=${DISK_BYTES}&dataCount=${CLUSTERS}&zeroedCount=0&channel=c`;
    const placing = post(`${path}?${query}`, { connection: 'keep-alive' });
    placing.write(new Uint8Array(Uint32Array.of(0, 1, 2).buffer));
    const [response] = (await once(placing, 'response')) as [IncomingMessage];
    for (const fd of fds) sendMessage(channel, { data: Buffer.alloc(1), fd });
    placing.write(new Uint8Array(Float64Array.from(table).buffer));
    placing.write(END_OF_BATCHES);
    placing.end(await flatDiskOf(data).digestsOf(Uint32Array.of(0, 1, 2)));
    const lines = await Array.fromAsync(createInterface({ input: response }));
    placing.destroy();
    return (JSON.parse(lines.at(-1) ?? '') as { error?: { code: string } }).error?.code;
  };
  return { host, at, send };
}

function countOpen(path: string): number {
  const links = readdirSync('/proc/self/fd').map((fd) => `/proc/self/fd/${fd}`);
  return links.filter((link) => existsSync(link) && readlinkSync(link) === path).length;
}

test("writes only the disk writer's own header and tables, plus data that the daemon can read itself", async () => {
  const { at, send } = await start();
  await Promise.all([writeFile(at('own'), own), writeFile(at('secret'), secret)]);
  execFileSync('mkfifo', [at('pipe')]);
  const opened = [
    openSync(at('own'), 'r'),
    openSync(at('secret'), O_PATH),
    openSync(at('secret'), constants.O_WRONLY),
    openSync(at('pipe'), constants.O_RDWR),
    ...[at(''), '/dev/zero', '/proc/self/environ'].map((path) => openSync(path, 'r')),
  ];
  /** A file that the disk writer has open. The daemon can refer to it only by its descriptor number. */
  const ofWriter = openSync(at('secret'), 'r');
  onTestFinished(() => [...opened, ofWriter].forEach(closeSync));
  const usually = <T>(usual: T, other: fc.Arbitrary<T>) =>
    fc.oneof({ weight: 9, arbitrary: fc.constant(usual) }, { weight: 1, arbitrary: other });
  const odd = fc.constantFrom(-CLUSTER, -1, 0, 0.5, 1, 512, CLUSTER, 2 * DISK_BYTES, 2 ** 53, Number.NaN, Infinity);
  const range = fc.tuple(
    usually(0, fc.constantFrom(1, -1, ofWriter)),
    fc.oneof(fc.nat(DISK_BYTES), usually(CLUSTER, odd)),
    usually(CLUSTER, odd),
  );
  const batch = fc.record({
    fds: usually([opened[0] as number], fc.shuffledSubarray(opened)),
    ranges: fc.array(range, { minLength: CLUSTERS, maxLength: CLUSTERS + 1 }),
    extraFiles: usually(0, odd),
  });
  const only = (fd: number) => ({ fds: [fd], ranges: [[0, 0, DISK_BYTES] as [number, number, number]], extraFiles: 0 });
  let writtenCount = 0;
  const property = fc.property(batch, async ({ fds, ranges, extraFiles }) => {
    await rm(at('disk'), { force: true });
    const data = Buffer.concat(ranges.map(([, position, length]) => own.subarray(position, position + length)));
    const error = await send(fds, [fds.length + extraFiles, ranges.length, ...ranges.flat()], data);
    expect(countOpen(at('own'))).toBe(1);
    expect((await readFile(at('own'))).equals(own)).toBe(true);
    expect((await readFile(at('secret'))).equals(secret)).toBe(true);
    if (error !== undefined) return;
    writtenCount += 1;
    expect((await readFile(at('disk'))).equals(qcow2Of(data))).toBe(true);
  });
  await fc.assert(property, { numRuns: propertyRuns(150), examples: opened.map((fd) => [only(fd)]) });
  expect(writtenCount).toBeGreaterThan(0);
});

test('refuses a disk from a node that sends no digests', async () => {
  const { at, send } = await start();
  expect(await send([], [], own, '/place')).toBe('WRITER_REFUSED');
  expect(existsSync(at('disk'))).toBe(false);
});

test("keeps the disk writer's lock when the daemon sends a descriptor for Nova's lock file", async () => {
  const { host, send } = await start();
  const base = host.base(snapshot);
  const isStillLocked = await withNovaLock(host.nova, base, async () => {
    const fd = openSync(lockPathOf(host.nova, base), 'r+');
    onTestFinished(() => closeSync(fd));
    expect(await send([fd], [1, 0])).toBe('WRITER_BAD_REQUEST');
    return !tryLock(fd, 'descriptor');
  });
  expect(isStillLocked).toBe(true);
});
