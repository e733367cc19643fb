import dns from 'node:dns/promises';
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';
import { createVirtualClock, systemRandom } from '@quarry/runtime';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { createIdentity } from '../src/index.ts';
import type { Libp2pNetwork } from '../src/index.ts';
import { connected, disconnected, roundTrip, startNode, startPair, until } from './nodes.ts';

const LIMITS = { maxMessageBytes: 10, maxQueuedBytes: 10 };
const bareAddress = (node: Libp2pNetwork): string => node.addresses()[0]?.replace(/\/p2p\/.*/, '') ?? '';

describe('dialing', () => {
  test('reaches a restarted peer immediately, even after many failed dials', async () => {
    const identity = await createIdentity(systemRandom);
    const [node, first] = [await startNode({}, { clock: createVirtualClock() }), await startNode({}, { identity })];
    const listen = [bareAddress(first)];
    await node.dial(identity.peerId, listen);
    await first.close();
    await disconnected(node, identity.peerId);
    for (let i = 0; i < 10; i += 1)
      await expect(node.dial(identity.peerId, listen)).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
    await startNode({ listen }, { identity });
    await node.dial(identity.peerId, listen);
    expect([node.peers(), node.hostOf(identity.peerId)]).toEqual([[identity.peerId], '127.0.0.1']);
  });

  test.for(['was canceled', 'timed out'])('dials successfully right after a dial that %s', async (how) => {
    const sockets: Socket[] = [];
    const silent = createServer((socket) => sockets.push(socket.on('error', () => {}))).listen(0, '127.0.0.1');
    onTestFinished(() => void [silent.close(), ...sockets.map((socket) => socket.destroy())]);
    await once(silent, 'listening');
    const clock = createVirtualClock();
    const [node, other] = [await startNode({ dialTimeoutMs: 600_000 }, { clock }), await startNode()];
    const cancel = new AbortController();
    const address = `/ip4/127.0.0.1/tcp/${(silent.address() as AddressInfo).port}`;
    const again = node.dial(other.peerId, [address], cancel).then(
      () => Promise.reject(new Error('the first dial must fail')),
      () => node.dial(other.peerId, other.addresses()),
    );
    await until(() => sockets.length === 1);
    if (how === 'was canceled') cancel.abort(new Error('enough'));
    else await clock.advance(600_000);
    await again;
    expect(node.peers()).toEqual([other.peerId]);
  });

  test("dials whichever address works, including the peer's bootstrap addresses", async () => {
    const other = await startNode();
    const node = await startNode();
    await node.dial(other.peerId, ['/ip4/127.0.0.1/tcp/1', bareAddress(other)]);
    const booted = await startNode({ bootstrap: [bareAddress(other)] }, { clock: createVirtualClock() });
    await until(() => booted.bootstrapPeers().length === 1);
    booted.hangUp(other.peerId);
    await booted.dial(other.peerId, []);
    expect([booted.peers(), booted.bootstrapPeers()]).toEqual([[other.peerId], [other.peerId]]);
    await expect(node.dial(booted.peerId, [])).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
  });

  test('skips addresses that are closed or belong to another host, and resolves hostnames', async () => {
    const [node, other, wrong] = [await startNode({ dialTimeoutMs: 600_000 }), await startNode(), await startNode()];
    const named = bareAddress(other).replace('/ip4/127.0.0.1', '/dns/localhost');
    await node.dial(other.peerId, ['/ip6/::1/tcp/1', bareAddress(node), bareAddress(wrong), named]);
    expect([node.peers(), node.hostOf(other.peerId)]).toEqual([[other.peerId], '127.0.0.1']);
  });
});

test("resolves a malicious peer's hostnames one at a time, without delaying bootstrap hostnames", async () => {
  const hanging = Promise.withResolvers<[]>();
  const requested: string[] = [];
  const lookup = async (name: string) =>
    name === 'seeder.test' ? [{ address: '127.0.0.1', family: 4 }] : (requested.push(name), await hanging.promise);
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(lookup as never);
  onTestFinished(() => (hanging.resolve([]), spy.mockRestore()));
  const [clock, seeder, hostile] = [createVirtualClock(), await startNode(), await createIdentity(systemRandom)];
  const node = await startNode(
    { bootstrap: [bareAddress(seeder).replace('ip4/127.0.0.1', 'dns/seeder.test')] },
    { clock },
  );
  await until(() => node.bootstrapPeers().length === 1);
  const names = Array.from({ length: 16 }, (_, i) => `/dns/${i}.hostile.test/tcp/1`);
  const failed = expect(node.dial(hostile.peerId, names)).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
  await clock.advance(8000);
  await failed;
  node.hangUp(seeder.peerId);
  await node.dial(seeder.peerId, []);
  expect(requested).toHaveLength(1);
});

test('reports a bootstrap peer as unreachable only if all of its addresses fail', async () => {
  const [other, gone] = [await startNode(), await createIdentity(systemRandom)];
  const closed = (peer: string): string[] => [1, 2].map((port) => `/ip4/127.0.0.1/tcp/${port}/p2p/${peer}`);
  const node = await startNode({ bootstrap: [...closed(other.peerId), ...other.addresses(), ...closed(gone.peerId)] });
  await until(() => node.bootstrapPeers().length === 1 && node.unreachable().size === 1);
  await roundTrip(node, other);
  expect([...node.unreachable().keys()]).toEqual(closed(gone.peerId).slice(0, 1));
});

test('reconnects to a bootstrap peer within three seconds after a long outage', async () => {
  const identity = await createIdentity(systemRandom);
  const first = await startNode({}, { identity });
  const listen = [bareAddress(first)];
  await first.close();
  const clock = createVirtualClock();
  const node = await startNode({ bootstrap: listen }, { clock });
  for (let attempt = 0, last: unknown; attempt < 8; attempt += 1) {
    if (attempt > 0) await clock.advance(3000);
    await until(() => node.unreachable().get(listen[0] ?? '') !== last);
    last = node.unreachable().get(listen[0] ?? '');
  }
  await startNode({ listen }, { identity });
  await clock.advance(3000);
  await connected(node, identity.peerId);
  await until(() => node.unreachable().size === 0);
});

describe('idle connections', () => {
  test('closes an outbound connection one minute after its last stream', async () => {
    const clock = createVirtualClock();
    const [one, other] = await startPair({}, { clock });
    await clock.advance(50_000);
    await roundTrip(one, other);
    await clock.advance(59_000);
    expect(one.peers()).toEqual([other.peerId]);
    await clock.advance(16_000);
    expect(one.peers()).toEqual([]);
  });

  test('keeps connections that have a stream opened by either side or that lead to a bootstrap peer', async () => {
    const clock = createVirtualClock();
    const [seeder, tracker, reader] = [await startNode({}, { clock }), await startNode(), await startNode()];
    const node = await startNode({ bootstrap: seeder.addresses() }, { clock });
    await until(() => node.bootstrapPeers().length === 1);
    for (const peer of [node, tracker]) peer.handleMessages('/test', LIMITS, () => {});
    for (const peer of [tracker, reader]) await node.dial(peer.peerId, peer.addresses());
    await connected(reader, node.peerId);
    await node.openMessages(tracker.peerId, '/test', LIMITS);
    await reader.openMessages(node.peerId, '/test', LIMITS);
    const lost: string[] = [];
    for (const host of [node, seeder]) host.listen({ peerDisconnected: (peer) => lost.push(peer) });
    await clock.advance(600_000);
    expect([lost, node.peers().length]).toEqual([[], 3]);
  });
});
