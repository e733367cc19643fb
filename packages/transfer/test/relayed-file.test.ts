// Tests the main thread's components with a real cache. Two fake transfer threads let the test control when they
// respond.
import { setTimeout as sleep } from 'node:timers/promises';
import { fullChunkSet } from '@quarry/content';
import type { ChunkFiles } from '@quarry/content';
import { expect, onTestFinished, test } from 'vitest';
import { createArrivals } from '../src/arrivals.ts';
import { createClientTable } from '../src/client-table.ts';
import { LENGTH_BYTES } from '../src/blocks.ts';
import { createSegmentClient } from '../src/segment-client.ts';
import { createSegmentServer } from '../src/segment-server.ts';
import type { ToThread } from '../src/thread-protocol.ts';
import { createTrafficTable } from '../src/traffic.ts';
import { encodeRequest } from './support/raw-peer.ts';
import { newPack, startHost, until } from './support/test-host.ts';

function fakeThread(index: number) {
  const messages: ToThread[] = [];
  const send = (message: ToThread): void => void messages.push(message);
  return { index, streams: 0, connections: 0, messages, send, stop: async () => {} };
}

test.each(['releases it', 'dies'])(
  'keeps the file of an incoming segment open until a relaying thread %s',
  async (how) => {
    const host = await startHost({ listen: [] });
    onTestFinished(() => host.close());
    const { peer, cache, clock } = host;
    const writing = fakeThread(0);
    const relaying = fakeThread(1);
    const threads = { first: () => writing, choose: () => writing, noteStream() {}, shouldLeave: () => false };
    const parts = { threads, arrivals: createArrivals(clock), traffic: createTrafficTable(() => false) };
    const deps = { ...host.deps, ...parts, self: peer, files: cache.chunkFiles as ChunkFiles };
    const clients = createClientTable(threads, clock);
    const client = createSegmentClient(deps);
    const server = createSegmentServer({ ...deps, clients });

    const { descriptor } = newPack();
    await cache.addPack(descriptor);
    const source = { peer, addresses: [], dataAddresses: ['127.0.0.1:1'] };
    const wanted = { source, descriptor, segment: 0, chunks: fullChunkSet(descriptor.chunkCount) };
    const { done } = client.receive(wanted, new AbortController());
    const request = encodeRequest({ pack: descriptor.id }).subarray(LENGTH_BYTES);
    clients.handle(relaying, { kind: 'connected', connection: 1, peer, isLibp2p: false });
    server.handle({ kind: 'request', id: 5, connection: 1, request, servedChunks: 0 });
    await until(() => relaying.messages.length > 0);
    expect(relaying.messages).toMatchObject([{ kind: 'grant', grant: { segment: { arriving: expect.anything() } } }]);

    client.handleThreadExit(writing);
    await until(() => relaying.messages.some(({ kind }) => kind === 'recall'));
    expect(await Promise.race([done, sleep(100, 'still open')])).toBe('still open');

    if (how === 'dies') server.handleThreadExit(relaying);
    else server.handle({ kind: 'returned', id: 5 });
    expect(await done).toMatchObject({ outcome: 'failed' });
  },
);
