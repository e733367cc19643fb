// Runs real hosts in this process. Their main clocks are virtual, so their measured load depends on the bytes
// transferred and not on the machine's speed.
import { once } from 'node:events';
import { connect } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Worker } from 'node:worker_threads';
import type { SendQuota } from '@quarry/content';
import type { SamplePack } from '@quarry/content/sample-pack';
import { usageOfThreads } from '@quarry/rig';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { connectRaw, encodeRequest, plainBlock, serveRaw } from '../packages/transfer/test/support/raw-peer.ts';
import { newCredentials, newPack, range, startHost, until } from '../packages/transfer/test/support/test-host.ts';
import type { TestHost } from '../packages/transfer/test/support/test-host.ts';

const FOUR = range(0, 4);
const CHUNK_BYTES = 2 ** 18;
const NO_LIMITS = { uploadBytesPerSecond: Infinity, downloadBytesPerSecond: Infinity };
/** Four segments of 2 MiB each. */
const large = newPack({ chunkCount: 32, chunkBytes: () => CHUNK_BYTES });

/**
 * Controls the sender's quota, which grants nothing while `isOpen` returns false. `takes` records whether each quota
 * request was urgent.
 */
const gate = { isOpen: (): boolean => true, takes: [] as boolean[] };
const quota: SendQuota = {
  isLimited: () => true,
  async take(maxBytes, { signal, isUrgent = false }) {
    gate.takes.push(isUrgent);
    await until(() => signal.aborted || gate.isOpen());
    return maxBytes;
  },
  onChange: () => () => {},
};

let sender: TestHost;
let receiver: TestHost;
/** The kernel thread IDs of each host. `others` holds the threads left over from other test files. */
const threadIds = new Map<TestHost | 'others', number[]>();
const workers: Worker[] = [];
const noteWorker = (worker: Worker): void => void (worker.threadName?.startsWith('transfer-') && workers.push(worker));

async function transferThreads() {
  return (await usageOfThreads(process.pid)).filter(({ name }) => /^transfer-\d$/.test(name));
}

async function threadsOf(host: TestHost | 'others') {
  return (await transferThreads()).filter(({ id }) => threadIds.get(host)?.includes(id));
}

/** Assigns all unassigned transfer threads to this host, and resolves to the host's thread count. */
async function adoptThreads(host: TestHost | 'others'): Promise<number> {
  const known = [...threadIds.values()].flat();
  const added = (await transferThreads()).map(({ id }) => id).filter((id) => !known.includes(id));
  threadIds.set(host, [...(threadIds.get(host) ?? []), ...added]);
  return (await threadsOf(host)).length;
}

/** Runs `work`, and resolves to each thread's share of the bytes that the host read from sockets and files. */
async function sharesOf(host: TestHost, work: () => Promise<unknown>): Promise<number[]> {
  const before = new Map((await threadsOf(host)).map(({ id, readBytes }) => [id, readBytes]));
  await work();
  const bytes = (await threadsOf(host)).map(({ id, readBytes }) => readBytes - (before.get(id) ?? 0));
  const total = bytes.reduce((sum, each) => sum + each);
  return bytes.map((each) => each / total);
}

/** Receives the four segments of `large` concurrently. */
async function receiveLarge(from: Parameters<TestHost['receive']>[0]): Promise<void> {
  await receiver.cache.discard([large.descriptor.id]);
  await until(() => sender.transfer.stats().servedStreams === 0);
  let hasFour = false;
  gate.isOpen = () => (hasFour ||= sender.transfer.stats().servedStreams === 4);
  const streams = await Promise.all(FOUR.map((segment) => receiver.receive(from, large, { segment })));
  for (const { done } of streams) expect(await done).toMatchObject({ outcome: 'complete' });
  gate.isOpen = () => true;
}

/** Starts a source that withholds its responses until it has received four requests. */
async function sourceOfFour(answer: (request: { readonly segment: number }, socket: Duplex) => unknown) {
  const waiting: (() => unknown)[] = [];
  const source = await serveRaw(await newCredentials(), (request, socket) => {
    if (waiting.push(() => answer(request, socket)) === 4) for (const send of waiting.splice(0)) send();
  });
  onTestFinished(() => source.close());
  return source;
}

const records = (pack: SamplePack, chunks: readonly number[]): Buffer =>
  Buffer.concat(chunks.map((chunk) => plainBlock(pack.chunk(chunk))));

/** Repeats a download until the host has four threads, each of which carries one segment of the same download. */
async function startThreadsOf(host: TestHost, from: Parameters<TestHost['receive']>[0]): Promise<void> {
  await until(async () => {
    await adoptThreads(host);
    // Advance the clock, because the sender moves only a few connections between threads per second.
    await sender.clock.advance(100);
    const shares = await sharesOf(host, () => receiveLarge(from));
    return shares.length === 4 && shares.every((share) => share > 0.24 && share < 0.26);
  });
}

// These tests are order-dependent: each relies on the threads that the previous ones started.
describe('transfer threads', () => {
  beforeAll(async () => {
    process.on('worker', noteWorker);
    await adoptThreads('others');
    receiver = await startHost();
    await adoptThreads(receiver);
    sender = await startHost({ quota });
    await adoptThreads(sender);
    await sender.put(large);
  });
  afterAll(async () => {
    process.off('worker', noteWorker);
    await Promise.all([sender.close(), receiver.close()]);
  });

  test('four streams of a small image do not start additional threads', async () => {
    await receiveLarge(sender);
    expect(workers).toHaveLength(2);
  });

  test('with four streams, the busiest thread receives at most 40% of the bytes', async () => {
    const source = await sourceOfFour(({ segment }, socket) =>
      socket.write(records(large, range(8 * segment, 8 * segment + 8))),
    );
    await startThreadsOf(receiver, source);
    const shares = await sharesOf(receiver, async () => {
      for (let round = 0; round < 8; round += 1) await receiveLarge(source);
    });
    expect(Math.max(...shares)).toBeLessThanOrEqual(0.4);
    expect(await receiver.chunksOf(large)).toEqual(range(0, 32));
  });

  test('with four streams, the busiest thread sends at most 40% of the bytes', async () => {
    await startThreadsOf(sender, sender);
    const shares = await sharesOf(sender, async () => {
      for (let round = 0; round < 8; round += 1) await receiveLarge(sender);
    });
    expect(Math.max(...shares)).toBeLessThanOrEqual(0.4);
    expect(await receiver.chunksOf(large)).toEqual(range(0, 32));
    expect(sender.transfer.stats().sentBytes).toBe(receiver.transfer.stats().peers.get(sender.peer)?.receivedBytes);
  });

  test.each(['uploadBytesPerSecond', 'downloadBytesPerSecond'])(
    '%s limits the combined rate of all threads',
    async (name) => {
      const host = name.startsWith('up') ? sender : receiver;
      host.transfer.setRates({ ...NO_LIMITS, [name]: large.bytes.length });
      onTestFinished(() => host.transfer.setRates(NO_LIMITS));
      const startMs = performance.now();
      await receiveLarge(sender);
      // The transfer takes one second, but would take a quarter of that with per-thread limits. A busy machine only makes
      // it slower.
      expect(performance.now() - startMs).toBeGreaterThan(600);
    },
  );

  test('each thread relays chunks received by any other thread before their segment is complete', async () => {
    const pack = newPack();
    const sockets: Duplex[] = [];
    const source = await serveRaw(await newCredentials(), (_, socket) => sockets.push(socket));
    onTestFinished(() => source.close());
    const stream = await receiver.receive(source, pack);
    const children = await Promise.all(range(0, 8).map(() => rawClient(receiver)));
    for (const { socket } of children) socket.write(encodeRequest({ pack: pack.descriptor.id }));
    await until(() => sockets.length > 0);
    for (const chunk of range(0, 8)) {
      const record = records(pack, [chunk]);
      sockets[0]?.write(record);
      for (const child of children) expect((await child.read(record.length)).equals(record)).toBe(true);
    }
    expect(await stream.done).toMatchObject({ outcome: 'complete' });
  });

  test('limits a peer to twelve connections and four urgent responses across all threads, and a ban closes them', async () => {
    const own = newCredentials();
    const oldest = await rawClient(sender, own);
    oldest.socket.write(encodeRequest({ pack: large.descriptor.id, mask: Uint8Array.of(1) }));
    await oldest.read(4 + CHUNK_BYTES);
    await until(() => sender.transfer.stats().servedStreams === 0);
    const clients = await Promise.all(range(0, 12).map(() => rawClient(sender, own)));
    expect(await oldest.read(1)).toHaveLength(0);

    gate.isOpen = () => false;
    gate.takes = [];
    for (const { socket } of clients) socket.write(encodeRequest({ pack: large.descriptor.id, isUrgent: true }));
    await until(() => gate.takes.length === clients.length);
    expect(gate.takes.filter(Boolean)).toHaveLength(4);

    sender.transfer.disconnect((await own).identity.peerId);
    for (const client of clients) expect(await client.read(1)).toHaveLength(0);
  });

  test('connection resets from unauthenticated peers do not terminate any thread', async () => {
    for (let i = 0; i < 40; i += 1) {
      const socket = connect(sender.port, '127.0.0.1');
      await once(socket, 'connect');
      socket.resetAndDestroy();
    }
    await receiveLarge(sender);
    expect(await threadsOf(sender)).toHaveLength(4);
  });

  test('if an additional thread dies, only its stream fails, and the chunks already received are kept', async () => {
    const pack = newPack({ chunkCount: 32 });
    const rests: (() => unknown)[] = [];
    const source = await sourceOfFour(({ segment }, socket) => {
      socket.write(records(pack, [8 * segment]));
      rests.push(() => socket.write(records(pack, range(8 * segment + 1, 8 * segment + 8))));
    });
    await until(() => receiver.transfer.stats().servedStreams === 0);
    const streams = await Promise.all(FOUR.map((segment) => receiver.receive(source, pack, { segment })));
    await receiver.untilCached(pack, [0, 8, 16, 24]);
    await workers[2]?.terminate();
    for (const sendRest of rests) sendRest();
    const outcomes = await Promise.all(streams.map(async ({ done }) => (await done).outcome));
    expect(outcomes.sort()).toEqual(['complete', 'complete', 'complete', 'failed']);
    expect(await receiver.chunksOf(pack)).toHaveLength(3 * 8 + 1);
  });

  test('if the first thread dies, the others are terminated too, and the host recovers with a single thread', async () => {
    await workers[0]?.terminate();
    await until(async () => (await threadsOf(receiver)).length === 0);
    await receiver.clock.advance(1000);
    await until(async () => (await adoptThreads(receiver)) === 1);
    await receiveLarge(sender);
  });

  test('additional threads exit under light load without failing any stream', async () => {
    await until(async () => {
      await sender.clock.advance(10_000);
      await receiveLarge(sender);
      return (await threadsOf(sender)).length === 1;
    });
  });
});

async function rawClient(host: TestHost, credentials = newCredentials()) {
  const client = await connectRaw(await credentials, host);
  onTestFinished(() => void client.socket.destroy());
  return client;
}
