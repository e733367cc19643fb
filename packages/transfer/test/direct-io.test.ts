// Transfers into image files, which bypass the page cache. The caches are on a disk, because tmpfs is the page cache.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { open, readdir, readFile, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import type { Worker } from 'node:worker_threads';
import { segmentCount } from '@quarry/content';
import type { SamplePack } from '@quarry/content/sample-pack';
import { createVirtualClock } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { describeIf, isInstalled } from '../../../test/setup/describe-with.ts';
import { sampleImage } from '../../cache/test/sample-image.ts';
import {
  copyChunk,
  createBlockMemory,
  freeBlockMemory,
  offerChunk,
  releaseSlot,
  takeSlot,
} from '../src/block-memory.ts';
import { layoutOf } from '../src/segment-layout.ts';
import { openDirectWriter } from '../src/thread/direct-writer.ts';
import { plainBlock, serveRaw } from './support/raw-peer.ts';
import { newCredentials, newPack, range, startHost, until } from './support/test-host.ts';
import type { TestHost } from './support/test-host.ts';

const CHUNK_BYTES = 65_536;
const DISK = '/var/tmp';
const EXT4_AND_XFS = [0xef53, 0x58465342];
const isOnDisk = EXT4_AND_XFS.includes((await statfs(DISK)).type);

const missing = [
  ...(isOnDisk ? [] : ['ext4 or XFS']),
  ...(isInstalled('util-linux-extra') ? [] : ['util-linux-extra']),
];

describeIf(missing, 'transfers into an image file', () => {
  let a: TestHost, b: TestHost, c: TestHost;
  beforeAll(async () => {
    [a, b, c] = await Promise.all([startHost(), startHost({ parent: DISK }), startHost()]);
  });
  afterAll(() => Promise.all([a, b, c].map((host) => host.close())));

  async function beginImage(name: string, parts: Parameters<typeof sampleImage>[1]) {
    const image = sampleImage(name, parts);
    const directory = join(b.directory, 'images');
    const before = await readdir(directory);
    await b.cache.beginImage?.(image);
    const path = join(directory, (await readdir(directory)).find((file) => !before.includes(file)) ?? '');
    return {
      path,
      cachedBytes: () => Number(execFileSync('fincore', ['--bytes', '--noheadings', '--output=RES', path])),
      isRight: async () => (await readFile((await b.cache.linkImage?.(image)) ?? '')).equals(image.bytes),
    };
  }
  async function fetchAll(to: TestHost, from: TestHost, pack: SamplePack) {
    for (const segment of range(0, segmentCount(pack.descriptor.chunkCount)))
      expect((await (await to.receive(from, pack, { segment })).done).outcome).toBe('complete');
  }
  const diskReadBytes = () => Number(/^read_bytes: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))?.[1]);

  test('neither writing nor relaying fills the page cache, whether or not the chunks are still in memory', async () => {
    const pack = newPack({ chunkCount: 64, chunkBytes: () => CHUNK_BYTES });
    const image = await beginImage('uncached', [pack]);
    await a.put(pack);
    await fetchAll(b, a, pack);
    await b.clock.advance(60_000);
    const before = diskReadBytes();
    await fetchAll(c, b, pack);
    expect(diskReadBytes() - before).toBeGreaterThanOrEqual(pack.bytes.length);
    expect(await c.chunksOf(pack)).toEqual(range(0, 64));
    expect(image.cachedBytes()).toBe(0);
    expect(await image.isRight()).toBe(true);
  });

  test('writes a segment of 64 blocks in 8 system calls', async () => {
    const memory = createBlockMemory();
    await using file = await open(join(b.directory, 'batches'), 'w+');
    const [writes, errors] = [[] as number[], [] as unknown[]];
    const onWritten = (chunks: readonly number[]) => writes.push(chunks.length);
    const deps = { memory, clock: createVirtualClock(), onWritten, onError: (error: unknown) => errors.push(error) };
    const writer = openDirectWriter(deps, file.fd);
    const blocks = range(0, 64).map((block) => (takeSlot(memory) as Buffer).fill(block));
    for (const [i, bytes] of blocks.entries()) writer?.add({ chunks: [i], bytes, position: i * bytes.length });
    expect(writer?.isBehind()).toBe(true);
    await writer?.close();
    expect({ writes, errors }).toEqual({ writes: Array(8).fill(8), errors: [] });
    expect((await file.readFile()).equals(Buffer.concat(blocks))).toBe(true);
    expect(memory.holders.reduce((sum, count) => sum + count)).toBe(blocks.length);
  });

  test('costs the main thread one message per segment, however many blocks it has', async () => {
    let messages = 0;
    const count = (worker: Worker) => {
      if (worker.threadName === 'transfer-1') worker.on('message', () => (messages += 1));
    };
    process.on('worker', count);
    const host = await startHost({ parent: DISK, cores: 1 }).finally(() => process.off('worker', count));
    onTestFinished(() => host.close());
    const pack = newPack({ chunkCount: 256, chunkBytes: () => CHUNK_BYTES });
    await a.put(pack);
    await host.cache.beginImage?.(sampleImage('counted', [pack]));
    messages = 0;
    await fetchAll(host, a, pack);
    expect(messages).toBe(segmentCount(256));
  });

  test('relays recent chunks without reading the file', async () => {
    const pack = newPack({ chunkBytes: () => CHUNK_BYTES });
    const image = await beginImage('recent', [pack]);
    await a.put(pack);
    await fetchAll(b, a, pack);
    await using file = await open(image.path, 'r+');
    await file.write(Buffer.alloc(pack.bytes.length));
    await fetchAll(c, b, pack);
    expect(await c.chunksOf(pack)).toEqual(range(0, 8));
  });

  test('does not relay a chunk that is damaged on the disk', async () => {
    const pack = newPack({ chunkBytes: () => CHUNK_BYTES });
    const image = await beginImage('damaged', [pack]);
    await a.put(pack);
    await fetchAll(b, a, pack);
    await b.clock.advance(60_000);
    await using file = await open(image.path, 'r+');
    await file.write('rotten', 5 * CHUNK_BYTES);
    expect((await b.afterWaiting((await c.receive(b, pack)).done)).outcome).toBe('absent');
    expect(await c.chunksOf(pack)).toEqual([0, 1, 2, 3, 4, 6, 7]);
  });

  test.for([0, 512, 4096])('writes aligned and unaligned chunks that start at offset %i', async (gap) => {
    const pack = newPack({
      chunkCount: 40,
      chunkBytes: (chunk) => [CHUNK_BYTES, 8192, 4095, 4097][(chunk >> 2) & 3] ?? 0,
    });
    const image = await beginImage(`gap-${gap}`, [gap, [pack, 20, 20], 8192, [pack, 0, 20]]);
    await a.put(pack);
    await fetchAll(b, a, pack);
    await b.clock.advance(60_000);
    await fetchAll(c, b, pack);
    expect(await c.chunksOf(pack)).toEqual(range(0, 40));
    expect(await image.isRight()).toBe(true);
  });

  test.for(['aborted', 'stalled'])('keeps the chunks of a stream that is %s in the middle of a batch', async (how) => {
    const pack = newPack({ chunkBytes: () => CHUNK_BYTES });
    await beginImage(how, [pack]);
    const sendFirst = (_: unknown, socket: Duplex) => socket.write(plainBlock(pack.chunk(0), pack.chunk(1)));
    const source = await serveRaw(await newCredentials(), sendFirst);
    onTestFinished(() => source.close());
    const stop = new AbortController();
    const stream = await b.receive(source, pack, { signal: stop.signal });
    await until(() => stream.receivedBytes() === 2 * CHUNK_BYTES);
    if (how === 'stalled') await until(async () => (await b.chunksOf(pack)).length === 2);
    stop.abort();
    await stream.done;
    expect(await b.chunksOf(pack)).toEqual([0, 1]);
  });
});

describe('block memory', () => {
  const pack = newPack({ chunkBytes: () => 4096 });
  const layout = layoutOf(pack.descriptor, { first: 0, count: 8 });
  function withChunk() {
    const memory = createBlockMemory();
    const slot = takeSlot(memory) as Buffer;
    slot.set(pack.chunk(3));
    offerChunk(memory, layout, 3, slot.byteOffset);
    const into = Buffer.alloc(8192);
    const has = (asked = layout) =>
      copyChunk(memory, asked, 3, into, 0) && into.subarray(0, 4096).equals(pack.chunk(3));
    return { memory, slot, has };
  }

  test('never reuses or frees a slot that is held', () => {
    const { memory, slot, has } = withChunk();
    const others = range(0, 1000).flatMap(() => takeSlot(memory) ?? []);
    freeBlockMemory(memory);
    expect(new Set([slot, ...others].map(({ byteOffset }) => byteOffset)).size).toBe(others.length + 1);
    expect(has()).toBe(true);
    releaseSlot(memory, slot);
    expect(has()).toBe(true);
    expect(takeSlot(memory)?.byteOffset).toBe(slot.byteOffset);
    expect(has()).toBe(false);
  });

  test('does not hand out more than the chunk to a descriptor that overstates its size', () => {
    expect(withChunk().has({ ...layout, offsets: layout.offsets.map((offset) => 2 * offset) })).toBe(false);
  });
});
