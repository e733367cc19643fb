// Real hosts with real caches, threads and sockets. The tests share them, because threads are slow to start.
import { once } from 'node:events';
import { readFile, stat, symlink, truncate } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { execFileSync } from 'node:child_process';
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { dedupScope, makePackProof } from '@quarry/content';
import type { SendQuota } from '@quarry/content';
import type { SamplePack } from '@quarry/content/sample-pack';
import { createSeededRandom } from '@quarry/runtime';
import { createTransfer } from '@quarry/transfer';
import type { Worker } from 'node:worker_threads';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { FRAME, PLAIN, PRIORITIZE, withLength } from '../src/blocks.ts';
import { absentBlock, connectRaw, encodeRequest, frameBlock, plainBlock, block, serveRaw } from './support/raw-peer.ts';
import type { RawClient, RawServer } from './support/raw-peer.ts';
import { newClusterKey, newCredentials, newPack, range, startHost, until } from './support/test-host.ts';
import type { TestHost } from './support/test-host.ts';
import { sampleImage } from '../../cache/test/sample-image.ts';

const ALL = range(0, 8);
const NO_LIMITS = { uploadBytesPerSecond: Infinity, downloadBytesPerSecond: Infinity };
const PROJECT = dedupScope('project:0123456789abcdef0123456789abcdef');

/**
 * The quota of host `a`. While limited, it grants only the bytes that the test adds. `takes` records which requests
 * were urgent.
 */
const budget = {
  isLimited: false,
  bytes: 0,
  takes: [] as boolean[],
  owners: new Set<unknown>(),
  onChange: (): void => {},
};
const quota: SendQuota = {
  isLimited: () => budget.isLimited,
  async take(maxBytes, { signal, isUrgent = false, owner }) {
    budget.takes.push(isUrgent);
    budget.owners.add(owner);
    await until(() => (signal.throwIfAborted(), budget.bytes > 0));
    const bytes = Math.min(maxBytes, budget.bytes, 1777);
    budget.bytes -= bytes;
    return bytes;
  },
  onChange: (listener) => ((budget.onChange = listener), () => {}),
};

let a: TestHost, b: TestHost, c: TestHost;
let threadOfB: Worker;
beforeAll(async () => {
  const noteWorker = (worker: Worker) => worker.threadName === 'transfer-1' && (threadOfB = worker);
  process.on('worker', noteWorker);
  b = await startHost();
  process.off('worker', noteWorker);
  [a, c] = await Promise.all([startHost({ quota, listen: ['/ip4/0.0.0.0/tcp/0'] }), startHost()]);
});
afterAll(() => Promise.all([a, b, c].map((host) => host.close())));

const fetchFrom = async (...call: Parameters<TestHost['receive']>) => (await b.receive(...call)).done;
const chunks = (pack: SamplePack, first: number, end: number) =>
  plainBlock(...range(first, end).map((chunk) => pack.chunk(chunk)));
const frameOf = (plain: Uint8Array) => frameBlock(zstdCompressSync(plain));

/** Resolves once the transfer thread of host `b` has spent another `ms` waiting for events. */
async function idleThreadOfB(ms: number): Promise<void> {
  const before = threadOfB.performance.eventLoopUtilization();
  await until(() => threadOfB.performance.eventLoopUtilization(before).idle > ms);
}

async function rawServer(...[response, options]: [Parameters<typeof serveRaw>[1], Parameters<typeof serveRaw>[2]?]) {
  const server = await serveRaw(await newCredentials(), response, options);
  onTestFinished(() => server.close());
  return server;
}
/** Creates a source that sends the first chunks of a pack and then stalls. The test writes the rest to its socket. */
async function stalledSource(first: Uint8Array): Promise<RawServer & { readonly socket: Promise<Duplex> }> {
  const { promise, resolve } = Promise.withResolvers<Duplex>();
  return { ...(await rawServer((_, socket) => socket.write(first, () => resolve(socket)))), socket: promise };
}
async function rawClient(host: TestHost, credentials = newCredentials()): Promise<RawClient> {
  const client = await connectRaw(await credentials, host);
  onTestFinished(() => void client.socket.destroy());
  return client;
}

describe('segment transfers', () => {
  test('transfers all segments of a pack over one connection, and counts the traffic on both hosts', async () => {
    const pack = newPack({ chunkCount: 19, chunkBytes: (chunk) => [262_144, 16_384, 70_001][chunk % 3] ?? 0 });
    await a.put(pack);
    b.otherZone.add(a.peer);
    const results = [];
    for (const segment of [2, 0, 1]) results.push(await fetchFrom(a, pack, { segment }));
    expect(results.map(({ outcome }) => outcome)).toEqual(['complete', 'complete', 'complete']);
    expect(await b.chunksOf(pack)).toEqual(range(0, 19));
    const wireBytes = results.reduce((sum, result) => sum + result.wireBytes, 0);
    expect(wireBytes - pack.bytes.length).toBeLessThan(100);
    const traffic = { sentBytes: 0, receivedBytes: wireBytes };
    expect(b.transfer.stats()).toMatchObject({
      ...traffic,
      bulk: traffic,
      peers: new Map([[a.peer, traffic]]),
      crossZoneReceivedBytes: wireBytes,
      receivedPlainBytes: pack.bytes.length,
      connections: 1,
      fallbacks: 0,
      receivedStreams: 0,
    });
    const sent = { sentBytes: wireBytes, sentPlainBytes: pack.bytes.length, crossZoneSentBytes: 0 };
    expect(a.transfer.stats()).toMatchObject(sent);
  });

  test('delivers exactly the missing chunks for any chunk mask', async () => {
    const random = createSeededRandom(1);
    const some = (): number[] => ALL.filter(() => (random.bytes(1)[0] ?? 0) < 170);
    for (let round = 0; round < 24; round += 1) {
      const pack = newPack({ isCompressible: true, chunkBytes: () => (round % 8 === 3 ? 200_000 : 3000) });
      await a.put(pack);
      const [first, second] = [some(), round % 3 === 0 ? ALL : some()];
      await fetchFrom(a, pack, { chunks: first });
      const added = second.filter((chunk) => !first.includes(chunk));
      const plainBytes = added.reduce((sum, chunk) => sum + pack.chunk(chunk).length, 0);
      expect(await fetchFrom(a, pack, { chunks: second })).toMatchObject({ outcome: 'complete', plainBytes });
      expect(await b.chunksOf(pack)).toEqual(ALL.filter((chunk) => first.includes(chunk) || added.includes(chunk)));
    }
  });

  test('sends the chunks that the source has, and marks the rest as absent', async () => {
    const pack = newPack();
    await a.put(pack, [pack.piece(0, 0b0110), pack.piece(1, 0b0001)]);
    expect(await a.afterWaiting(fetchFrom(a, pack))).toMatchObject({ outcome: 'absent' });
    expect(await b.chunksOf(pack)).toEqual([1, 2, 4]);
  });

  test('does not wait for missing chunks if the request sets skipsMissing', async () => {
    const pack = newPack();
    await a.put(pack, [pack.piece(1)]);
    const client = await rawClient(a);
    client.socket.write(encodeRequest({ pack: pack.descriptor.id, skipsMissing: true }));
    expect(await client.read(4)).toEqual(absentBlock(4));
  });

  test('sends compressed frames of at most one block over a slow link, and smaller ones for an urgent request', async () => {
    const pack = newPack({ isCompressible: true, chunkBytes: () => 65_536 });
    await c.put(pack);
    const client = await rawClient(c);
    for (const isUrgent of [false, true]) {
      client.socket.write(encodeRequest({ pack: pack.descriptor.id, linkBytesPerSecond: 1000, isUrgent }));
      const count = isUrgent ? 1 : 4;
      for (let first = 0; first < 8; first += count) {
        const head = await client.read(4);
        expect(head[0]).toBe(FRAME);
        expect(zstdDecompressSync(await client.read(head.readUIntBE(1, 3))).equals(pack.run(first, count))).toBe(true);
      }
    }
  });

  test('reports a slow link to the source in the next request', async () => {
    const packs = [1, 2].map(() => newPack({ chunkBytes: () => 16_384 }));
    const source = await rawServer(async ({ pack: id }, socket) => {
      const response = chunks(packs.find(({ descriptor }) => descriptor.id === id) as SamplePack, 0, 8);
      const before = b.transfer.stats().receivedBytes;
      socket.write(response.subarray(0, 100));
      await until(() => b.transfer.stats().receivedBytes > before);
      await idleThreadOfB(50);
      socket.write(response.subarray(100));
    });
    for (const pack of packs) await fetchFrom(source, pack);
    const [first, second] = source.requests.map(({ linkBytesPerSecond }) => linkBytesPerSecond);
    expect(first).toBe(0);
    expect(second).toBeGreaterThan(0);
    expect(second).toBeLessThan(100e6);
  });

  test('compresses sent and relayed data under an upload limit, and counts the wire bytes on all hosts', async () => {
    const [seeder, relay] = await Promise.all([startHost(), startHost()]);
    onTestFinished(async () => void (await Promise.all([seeder.close(), relay.close()])));
    for (const host of [seeder, relay]) host.transfer.setRates({ ...NO_LIMITS, uploadBytesPerSecond: 2e6 });
    const pack = newPack({ isCompressible: true, chunkBytes: () => 131_072 });
    await seeder.put(pack);
    const streams = [await c.receive(relay, pack), await relay.receive(seeder, pack)];
    for (const [i, host] of [relay, seeder].entries()) {
      const result = await streams[i]?.done;
      expect(result).toMatchObject({ outcome: 'complete', plainBytes: pack.bytes.length });
      expect(result?.wireBytes).toBeLessThan(0.9 * pack.bytes.length);
      expect(host.transfer.stats()).toMatchObject({
        sentBytes: result?.wireBytes,
        sentPlainBytes: pack.bytes.length,
      });
    }
    expect(relay.transfer.stats().receivedByEncoding).toEqual(seeder.transfer.stats().sentByEncoding);
    expect(await c.chunksOf(pack)).toEqual(ALL);
  });

  test('writes each chunk to its correct position, in the image file or in the pack file', async () => {
    const pack = newPack({ isCompressible: true });
    // Chunks 3 and 7 are stored in the pack's own file. Chunk 3's offset in that file is the same as the end of chunk 2
    // in the image file, so the two chunks look adjacent.
    const image = sampleImage('with-a-gap', [[pack, 0, 3], 500, [pack, 4, 3]]);
    await a.put(pack);
    await b.cache.beginImage?.(image);
    await fetchFrom(a, pack);
    await (await c.receive(b, pack)).done;
    expect(await c.chunksOf(pack)).toEqual(ALL);
    const path = await b.cache.linkImage?.(image);
    expect((await readFile(path ?? '')).equals(image.bytes)).toBe(true);
  });
});

describe('streams in progress', () => {
  test('relays chunks along a chain of hosts while the segment arrives, even if downstream hosts request first', async () => {
    const pack = newPack();
    const source = await stalledSource(chunks(pack, 0, 3));
    const last = await a.receive(c, pack);
    await until(() => c.transfer.stats().servedStreams === 1);
    const streams = [last, await c.receive(b, pack), await b.receive(source, pack)];
    await a.untilCached(pack, [0, 1, 2]);
    // Neither an expired grace period nor a recalled grant ends a response whose chunks are still arriving.
    for (const host of [b, c]) await host.clock.advance(60_000);
    (await source.socket).write(chunks(pack, 3, 8));
    for (const { done } of streams) expect(await done).toMatchObject({ outcome: 'complete' });
    expect(await a.chunksOf(pack)).toEqual(ALL);
  });

  test('makes each chunk available in the cache while its stream is still running', async () => {
    const pack = newPack();
    const source = await stalledSource(chunks(pack, 0, 1));
    const stream = await b.receive(source, pack);
    for (const count of range(1, 8)) {
      await until(async () => (await b.chunksOf(pack)).length === count);
      (await source.socket).write(chunks(pack, count, count + 1));
    }
    expect(await stream.done).toMatchObject({ outcome: 'complete' });
  });

  test('relays a chunk before the rest of its block has arrived over a slow link', async () => {
    const pack = newPack();
    const response = chunks(pack, 0, 8);
    const source = await stalledSource(response.subarray(0, 10));
    const [parent, child] = [await b.receive(source, pack), await c.receive(b, pack)];
    const socket = await source.socket;
    await idleThreadOfB(20);
    const endOfFirst = response.length - pack.run(1, 7).length;
    socket.write(response.subarray(10, endOfFirst));
    await c.untilCached(pack, [0]);
    socket.write(response.subarray(endOfFirst));
    expect([(await parent.done).outcome, (await child.done).outcome]).toEqual(['complete', 'complete']);
  });

  test('keeps the chunks of an aborted stream, and continues relaying from its replacement', async () => {
    const pack = newPack();
    await a.put(pack);
    const stop = new AbortController();
    const slow = await b.receive(await stalledSource(chunks(pack, 0, 3)), pack, { signal: stop.signal });
    const child = await c.receive(b, pack);
    await c.untilCached(pack, [0, 1, 2]);
    stop.abort();
    expect(await slow.done).toMatchObject({ outcome: 'aborted', plainBytes: pack.run(0, 3).length });
    expect(await b.chunksOf(pack)).toEqual([0, 1, 2]);
    await b.clock.advance(1900);
    expect(await fetchFrom(a, pack)).toMatchObject({ outcome: 'complete', plainBytes: pack.run(3, 5).length });
    expect(await child.done).toMatchObject({ outcome: 'complete' });
  });

  test('keeps and relays the complete chunks of the last block when a connection breaks', async () => {
    const pack = newPack();
    const source = await rawServer((_, socket) => socket.end(chunks(pack, 0, 8).subarray(0, 7000)));
    const child = await c.receive(b, pack);
    expect(await fetchFrom(source, pack)).toMatchObject({ outcome: 'failed' });
    expect(await b.afterWaiting(child.done)).toMatchObject({ outcome: 'absent' });
    expect(await c.chunksOf(pack)).toEqual([0, 1]);
  });

  test('lets an origin download write the same pieces while frames are arriving', async () => {
    const pack = newPack({ isCompressible: true });
    const source = await stalledSource(frameOf(pack.run(0, 4)));
    const stream = await b.receive(source, pack);
    await b.untilCached(pack, range(0, 4));
    await b.cache.writePiece(pack.piece(0, 0b0010));
    await b.cache.writePiece(pack.piece(1, 0b0010));
    expect(await b.chunksOf(pack)).toEqual([0, 1, 2, 3, 5]);
    (await source.socket).write(frameOf(pack.run(4, 4)));
    expect(await stream.done).toMatchObject({ outcome: 'complete' });
    expect(await b.chunksOf(pack)).toEqual(ALL);
  });

  test('links an image file even if a stalled stream is still writing part of it', async () => {
    const pack = newPack();
    const image = sampleImage('overtaken', [pack]);
    await b.cache.beginImage?.(image);
    const stream = await b.receive(await stalledSource(chunks(pack, 0, 1)), pack);
    await b.untilCached(pack, [0]);
    await b.put(pack);
    await b.cache.linkImage?.(image);
    expect(await stream.done).toMatchObject({ outcome: 'complete' });
  });

  test('stops serving a pack once it is discarded', async () => {
    const pack = newPack();
    const source = await stalledSource(chunks(pack, 0, 3));
    const [parent, child] = [await b.receive(source, pack), await c.receive(b, pack)];
    await c.untilCached(pack, [0, 1, 2]);
    await b.cache.discard([pack.descriptor.id]);
    (await source.socket).write(chunks(pack, 3, 8));
    await parent.done;
    expect(await b.afterWaiting(child.done)).toMatchObject({ outcome: 'absent', plainBytes: pack.run(0, 3).length });
    await until(() =>
      stat(b.pathOf(pack)).then(
        () => false,
        () => true,
      ),
    );
  });

  test('rejects the stream and caches no chunks when the disk is full', async () => {
    const pack = newPack();
    await a.put(pack);
    await b.cache.addPack(pack.descriptor);
    await symlink('/dev/full', b.pathOf(pack));
    await expect(fetchFrom(a, pack)).rejects.toMatchObject({ code: 'CACHE_DISK_FULL' });
    expect(await b.chunksOf(pack)).toEqual([]);
    await b.cache.discard([pack.descriptor.id]);
  });
});

describe('damaged and corrupt data', () => {
  test.each<[string, (pack: SamplePack) => Promise<unknown>, number[]]>([
    ['a corrupt chunk', (pack) => a.put(pack).then(() => a.damage(pack, 5)), [0, 1, 2, 3, 4, 6, 7]],
    ['a truncated file', (pack) => a.put(pack).then(() => truncate(a.pathOf(pack), 7000)), [0, 1]],
  ])('sends and keeps the intact chunks if an honest host has %s', async (_, prepare, good) => {
    const pack = newPack({ isCompressible: true });
    await prepare(pack);
    const { outcome } = await a.afterWaiting(fetchFrom(a, pack));
    expect(outcome).toBe('absent');
    expect(await b.chunksOf(pack)).toEqual(good);
    await expect.poll(() => a.chunksOf(pack)).toEqual(good);
  });

  test('reports a peer as corrupt after a verified retry fails, and never caches or relays its bad data', async () => {
    const pack = newPack();
    const wrong = Buffer.alloc(pack.chunk(2).length);
    const attacker = await rawServer(({ isChecked }, socket) =>
      socket.write(isChecked ? plainBlock(wrong) : plainBlock(pack.chunk(0), pack.chunk(1), wrong)),
    );
    const child = await c.receive(b, pack);
    expect(await fetchFrom(attacker, pack)).toMatchObject({ outcome: 'corrupt' });
    expect(await fetchFrom(attacker, pack)).toMatchObject({ outcome: 'corrupt' });
    expect(attacker.requests.map(({ isChecked, mask }) => [isChecked, ...mask])).toEqual([
      [false, 0xff],
      [true, 0xfc],
      [true, 0xfc],
    ]);
    expect(await b.afterWaiting(child.done)).toMatchObject({ outcome: 'absent' });
    expect([await b.chunksOf(pack), await c.chunksOf(pack)]).toEqual([
      [0, 1],
      [0, 1],
    ]);
  });

  test.each<[string, (pack: SamplePack) => Buffer]>([
    ['an unknown block kind', () => block(9, 1)],
    ['an empty block', () => block(PLAIN, 0)],
    ['more chunks than requested', () => block(PLAIN, 9)],
    ['an oversized frame', () => block(FRAME, 0xffffff)],
    ['a decompression bomb', () => frameOf(Buffer.alloc(2 ** 24))],
    ['an empty frame', () => frameOf(Buffer.alloc(0))],
    ['a frame that ends in the middle of a chunk', (pack) => frameOf(pack.run(0, 2).subarray(0, -1))],
    ['a frame with more chunks than requested', (pack) => frameOf(Buffer.concat([pack.bytes, pack.chunk(0)]))],
    ['a frame with trailing bytes', (pack) => frameBlock(Buffer.concat([zstdCompressSync(pack.bytes), Buffer.of(0)]))],
    ['a frame with the wrong chunks', (pack) => frameOf(pack.run(4, 4))],
    ['a frame that is not zstd', () => frameBlock(Buffer.alloc(50, 1))],
    ['bytes after the end of the response', () => Buffer.concat([absentBlock(8), absentBlock(1)])],
  ])('reports a source as corrupt if it sends %s', async (_, response) => {
    const pack = newPack({ isCompressible: true, chunkBytes: () => 3000 });
    const source = await rawServer((_request, socket) => socket.write(response(pack)));
    expect(await fetchFrom(source, pack)).toMatchObject({ outcome: 'corrupt', plainBytes: 0 });
  });
});

describe('access control', () => {
  test('treats a private pack like an unknown pack unless the request has a proof for this connection', async () => {
    const [pack, unknown] = [newPack({ dedupScope: PROJECT }), newPack()];
    await a.put(pack);
    expect(await fetchFrom(a, pack)).toMatchObject({ outcome: 'complete' });

    const own = await newCredentials();
    const { id, secret = new Uint8Array(0) } = pack.descriptor;
    const requests = [
      { pack: unknown.descriptor.id },
      { pack: id },
      { pack: id, segment: 50 },
      { pack: id, proof: makePackProof(secret, { requester: b.peer, server: a.peer }) },
      { pack: id, proof: makePackProof(secret, { requester: own.identity.peerId, server: c.peer }) },
    ];
    await until(() => a.transfer.stats().servedStreams === 0);
    const responses = requests.map(async (request) => {
      const client = await rawClient(a, Promise.resolve(own));
      client.socket.write(encodeRequest(request));
      return { bytes: await client.read(4), atMs: a.clock.now() };
    });
    await until(() => a.transfer.stats().servedStreams === requests.length);
    await a.clock.advance(2000);
    for (const response of responses) expect(await response).toEqual({ bytes: absentBlock(8), atMs: a.clock.now() });
  });

  test('rejects a client that lacks a cluster certificate or the private key for its peer ID', async () => {
    const before = a.transfer.stats().refusedConnections;
    await expect(
      connectRaw({ ...(await newCredentials(newClusterKey())), cluster: a.deps.cluster }, a),
    ).rejects.toThrow();
    await expect(connectRaw({ ...(await newCredentials()), certificate: b.deps.certificate }, a)).rejects.toThrow();
    await until(() => a.transfer.stats().refusedConnections === before + 2);
  });

  test("sends no request to a server that lacks the cluster's public key or the private key for its peer ID", async () => {
    const subject = ['-subj', '/CN=127.0.0.1', '-addext', 'subjectAltName=IP:127.0.0.1'];
    const pem = execFileSync('openssl', ['req', '-x509', '-newkey', 'ed25519', '-nodes', '-keyout', '-', ...subject], {
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    const pack = newPack();
    const response = (_: unknown, socket: Duplex) => socket.write(chunks(pack, 0, 8));
    const otherCluster = await serveRaw(await newCredentials(newClusterKey()), response);
    onTestFinished(() => otherCluster.close());
    const impostor = await rawServer(response, { claimed: (await newCredentials()).identity.peerId });
    for (const server of [otherCluster, impostor, await rawServer(response, { tls: { key: pem, cert: pem } })]) {
      expect(await fetchFrom(server, pack)).toMatchObject({ outcome: 'failed', firstByteMs: undefined });
      expect(server.requests).toEqual([]);
    }
  });

  test("stops a banned peer's streams in both directions, and rejects its new requests", async () => {
    const pack = newPack();
    const source = await stalledSource(chunks(pack, 0, 3));
    const [parent, child] = [await b.receive(source, pack), await c.receive(b, pack)];
    await c.untilCached(pack, [0, 1, 2]);
    b.banned.add(c.peer);
    onTestFinished(() => b.banned.clear());
    b.transfer.disconnect(c.peer);
    expect(await child.done).toMatchObject({ outcome: 'failed' });
    expect(await (await c.receive(b, pack)).done).toMatchObject({ outcome: 'failed', wireBytes: 0 });
    b.transfer.disconnect(source.source.peer);
    expect(await parent.done).toMatchObject({ outcome: 'failed' });
  });

  test('keeps serving despite garbage requests and idle unauthenticated connections', async () => {
    const pack = newPack();
    await c.put(pack);
    const { id } = pack.descriptor;
    const random = createSeededRandom(2);
    const closed: Socket[] = [];
    const unauthenticated = range(0, 160).map((i) => {
      const socket = connect(c.port, '127.0.0.1').on('error', () => {});
      if (i < 5) socket.write(random.bytes(2000));
      return socket.resume().on('close', () => closed.push(socket));
    });
    onTestFinished(() => unauthenticated.forEach((socket) => socket.destroy()));
    await until(() => closed.length >= 5);
    const own = newCredentials();
    for (const bytes of [
      random.bytes(5000),
      Uint8Array.of(0xff, 0xff),
      withLength(random.bytes(40)),
      encodeRequest({ pack: id, mask: Uint8Array.of(0) }),
      encodeRequest({ pack: id, mask: Uint8Array.of(1, 1) }),
      encodeRequest({ pack: id, segment: 1 }),
    ]) {
      const client = await rawClient(c, own);
      client.socket.write(bytes);
      expect(await client.read(1)).toHaveLength(0);
    }
    expect(await fetchFrom(c, pack)).toMatchObject({ outcome: 'complete' });
  });

  test('disconnects a peer that keeps sending fragments without a request', async () => {
    const { socket, closed } = await rawClient(c);
    for (let i = 0; i < 17; i += 1) await new Promise((resolve) => socket.write(PRIORITIZE, resolve));
    socket.write(withLength(Uint8Array.of(0))); // a probe, which would normally get a response
    socket.resume();
    await closed;
    expect((socket as Socket).bytesRead).toBe(0);
  });

  test('closes the oldest connection of a peer that opens too many', async () => {
    const own = newCredentials();
    const first = await rawClient(c, own);
    for (let i = 0; i < 12; i += 1) await rawClient(c, own);
    expect(await first.read(1)).toHaveLength(0);
  });

  test('evicts a pack even if a peer stops reading in the middle of a response', async () => {
    const pack = newPack();
    await a.put(pack);
    limitQuota(4);
    const client = await rawClient(a);
    client.socket.write(encodeRequest({ pack: pack.descriptor.id }));
    await client.read(4);
    const evict = async () => (await a.cache.evict(0, { only: new Set([pack.descriptor.id]) })).evictedPacks;
    expect(await evict()).toBe(0);
    await a.clock.advance(10_000);
    await until(evict);
  });
});

function limitQuota(bytes: number): void {
  const set = (isLimited: boolean): void => Object.assign(budget, { isLimited, bytes, takes: [] }).onChange();
  set(true);
  onTestFinished(() => set(false));
}

describe('rate limits and quota', () => {
  test('stops waiting for the upload limit when the peer disconnects', async () => {
    const pack = newPack();
    await c.put(pack);
    c.transfer.setRates({ ...NO_LIMITS, uploadBytesPerSecond: 1 });
    onTestFinished(() => c.transfer.setRates(NO_LIMITS));
    const client = await rawClient(c);
    client.socket.write(encodeRequest({ pack: pack.descriptor.id }));
    await until(() => c.transfer.stats().servedStreams === 1);
    await rawClient(c); // the grant reaches the thread before this handshake completes
    client.socket.destroy();
    await until(() => c.transfer.stats().servedStreams === 0);
  });

  test("sends exactly the number of bytes that a seeder's quota grants", async () => {
    const pack = newPack();
    await a.put(pack);
    const before = a.transfer.stats().sentBytes;
    limitQuota(10_000);
    const stream = await b.receive(a, pack);
    await until(() => a.transfer.stats().sentBytes - before === 10_000);
    budget.bytes = 1e6;
    expect((await stream.done).wireBytes).toBe(10_000 + 1e6 - budget.bytes);
  });

  test('treats at most four responses per peer as urgent in the quota', async () => {
    const pack = newPack();
    await a.put(pack);
    limitQuota(0);
    const credentials = newCredentials();
    const clients = await Promise.all([...range(0, 6).map(() => rawClient(a, credentials)), rawClient(a)]);
    for (const { socket } of clients) socket.write(encodeRequest({ pack: pack.descriptor.id, isUrgent: true }));
    await until(() => budget.takes.length === clients.length);
    expect(budget.takes.filter((isUrgent) => isUrgent).length).toBe(4 + 1);
    expect(budget.owners).toContain((await credentials).identity.peerId);
  });

  test('does not give a peer a larger share of the upload limit for opening more connections', async () => {
    const pack = newPack({ chunkBytes: () => 65_536 });
    await c.put(pack);
    c.transfer.setRates({ ...NO_LIMITS, uploadBytesPerSecond: 200_000 });
    onTestFinished(() => c.transfer.setRates(NO_LIMITS));
    const [credentials, own] = [newCredentials(), newCredentials()];
    const greedy = await Promise.all(range(0, 12).map(() => rawClient(c, credentials)));
    const modest = await rawClient(c, own);
    const request = encodeRequest({ pack: pack.descriptor.id });
    modest.socket.write(request);
    await modest.read(1);
    for (const { socket } of greedy) socket.write(request);
    await modest.read(60_000);
    const { sentBytes = 0 } = c.transfer.stats().peers.get((await credentials).identity.peerId) ?? {};
    const { sentBytes: modestBytes = 0 } = c.transfer.stats().peers.get((await own).identity.peerId) ?? {};
    expect(sentBytes).toBeLessThan(3 * modestBytes);
  });

  test('raises a running stream to urgent at its source, without affecting the next stream on the connection', async () => {
    const packs = [newPack({ chunkBytes: () => 100_000 }), newPack()] as const;
    for (const pack of packs) await a.put(pack);
    limitQuota(0);
    const stream = await b.receive(a, packs[0]);
    await until(() => budget.takes.length > 0);
    stream.prioritize?.();
    await until(() => ((budget.bytes = 1), budget.takes.includes(true)));
    budget.bytes = Infinity;
    expect([budget.takes[0], (await stream.done).outcome]).toEqual([false, 'complete']);
    budget.takes = [];
    expect(await fetchFrom(a, packs[1])).toMatchObject({ outcome: 'complete' });
    expect(budget.takes).not.toContain(true);
  });

  test.each(['uploadBytesPerSecond', 'downloadBytesPerSecond'])('applies %s to all streams combined', async (name) => {
    const host = name.startsWith('up') ? a : b;
    const packs = [newPack(), newPack()];
    for (const pack of packs) await a.put(pack);
    host.transfer.setRates({ ...NO_LIMITS, [name]: 150_000 });
    onTestFinished(() => host.transfer.setRates(NO_LIMITS));
    const startMs = performance.now();
    const results = await Promise.all(packs.map((pack) => fetchFrom(a, pack)));
    expect(performance.now() - startMs).toBeGreaterThan((0.9 * 48_000) / 150);
    for (const { outcome, limitMs } of results) expect([outcome, limitMs > 0]).toEqual(['complete', host === b]);
  });

  test.each(['uploadBytesPerSecond', 'downloadBytesPerSecond'])(
    'unblocks a running stream when %s is raised',
    async (name) => {
      const host = name.startsWith('up') ? a : b;
      const pack = newPack({ chunkBytes: () => 100_000 });
      await a.put(pack);
      const before = b.transfer.stats().receivedBytes;
      host.transfer.setRates({ ...NO_LIMITS, [name]: 1 });
      const stream = await b.receive(a, pack);
      await until(() =>
        host === a ? a.transfer.stats().servedStreams > 0 : b.transfer.stats().receivedBytes > before,
      );
      host.transfer.setRates(NO_LIMITS);
      expect(await stream.done).toMatchObject({ outcome: 'complete' });
    },
  );
});

describe('routing', () => {
  const withAddresses = (host: TestHost, ...dataAddresses: string[]) => ({ source: { ...host.source, dataAddresses } });

  test('finds the working data address among several', async () => {
    const pack = newPack();
    await c.put(pack);
    b.transfer.disconnect(c.peer);
    const source = withAddresses(c, 'no address', '[::1]:1', `127.0.0.1:${a.port}`, `:${c.port}`);
    const before = b.transfer.stats().fallbacks;
    expect(await fetchFrom(source, pack)).toMatchObject({ outcome: 'complete' });
    expect(b.transfer.stats().fallbacks).toBe(before);
  });

  test('resolves a host name in a data address', async () => {
    const pack = newPack();
    await c.put(pack);
    b.transfer.disconnect(c.peer);
    const before = b.transfer.stats().fallbacks;
    expect(await fetchFrom(withAddresses(c, `localhost:${c.port}`), pack)).toMatchObject({ outcome: 'complete' });
    expect(b.transfer.stats().fallbacks).toBe(before);
  });

  test('tries an unresponsive data port only once, and falls back to libp2p', async () => {
    const sockets: Socket[] = [];
    const silent = createServer((socket) => sockets.push(socket));
    await once(silent.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void (sockets.forEach((socket) => socket.destroy()), silent.close()));
    const pack = newPack({ chunkCount: 16, chunkBytes: () => 200_000 });
    await c.put(pack);
    b.transfer.disconnect(c.peer);
    const source = withAddresses(c, `:${(silent.address() as AddressInfo).port}`);
    const before = b.transfer.stats().fallbacks;
    for (const segment of [0, 1]) await fetchFrom(source, pack, { segment });
    expect(await b.chunksOf(pack)).toEqual(range(0, 16));
    expect([sockets.length, b.transfer.stats().fallbacks - before]).toEqual([1, 2]);
    expect(b.transfer.stats().libp2p.receivedBytes).toBe(c.transfer.stats().libp2p.sentBytes);
  });

  test('exchanges private packs over libp2p between hosts without a data port, until one host closes', async () => {
    const off = await startHost({ listen: [] });
    const source = await startHost({ listen: [] });
    const [pack, endless] = [newPack({ dedupScope: PROJECT }), newPack()];
    await source.put(pack);
    const child = await b.receive(off, pack);
    await (await off.receive(source, pack)).done;
    expect(await child.done).toMatchObject({ outcome: 'complete' });
    expect([off.transfer.addresses(), off.transfer.stats()]).toMatchObject([[], { connections: 0, fallbacks: 0 }]);
    const streams = [await off.receive(source, endless), await b.receive(off, endless)];
    await until(() => off.transfer.stats().servedStreams > 0);
    await off.close();
    expect(await Promise.all(streams.map(async ({ done }) => (await done).outcome))).toEqual(['aborted', 'failed']);
    await source.close();
  });

  test('rejects a listen address that is invalid or in use', async () => {
    for (const address of ['/ip4/nonsense/tcp/1', `/ip4/127.0.0.1/tcp/${b.port}`])
      await expect(createTransfer(b.deps, { listen: [address] })).rejects.toMatchObject({
        code: 'SWARM_BAD_ADDRESS',
      });
  });

  test('fails streams but keeps their chunks if the thread dies, and restarts the thread on the same port', async () => {
    const pack = newPack();
    const stream = await b.receive(await stalledSource(chunks(pack, 0, 3)), pack);
    await b.untilCached(pack, [0, 1, 2]);
    await threadOfB.terminate();
    expect(await stream.done).toMatchObject({ outcome: 'failed' });
    await b.clock.advance(1000);
    await until(() =>
      connectRaw(a.deps, b).then(
        ({ socket }) => socket.destroy(),
        () => false,
      ),
    );
    expect(await (await c.receive(b, pack, { chunks: [0, 1, 2] })).done).toMatchObject({ outcome: 'complete' });
  });
});

describe('connectivity probes', () => {
  const abortOptions = { signal: new AbortController().signal };

  test('completes a probe on the data port even if the quota is exhausted, and does not count it as image data', async () => {
    const before = b.transfer.stats().receivedBytes;
    [budget.isLimited, budget.bytes] = [true, 0];
    budget.onChange();
    onTestFinished(() => ((budget.isLimited = false), budget.onChange()));
    expect(await b.transfer.probe(a.source, abortOptions)).toBe('ok');
    expect(b.transfer.stats().receivedBytes).toBe(before);
  });

  test('distinguishes a closed data port from an unannounced one, and rediscovers the port immediately', async () => {
    expect(await b.transfer.probe({ ...c.source, dataAddresses: ['127.0.0.1:1'] }, abortOptions)).toBe('fallback');
    expect(await b.transfer.probe({ ...c.source, dataAddresses: [] }, abortOptions)).toBe('ok');
    expect(await b.transfer.probe(c.source, abortOptions)).toBe('ok');
  });

  test('detects a link that drops large packets', async () => {
    const relay = createServer((local) => {
      const remote = connect(c.port, '127.0.0.1').on('error', () => {});
      local
        .on('error', () => {})
        .on('close', () => remote.destroy())
        .pipe(remote);
      // The handshake and the two small responses together fit within this size.
      remote.on('data', (bytes) => remote.bytesRead < 4000 && local.write(bytes));
    });
    onTestFinished(() => void relay.close());
    await once(relay.listen(0, '127.0.0.1'), 'listening');
    const dataAddresses = [`127.0.0.1:${(relay.address() as AddressInfo).port}`];
    expect(await b.transfer.probe({ ...c.source, dataAddresses }, abortOptions)).toBe('stalled');
  });
});
