// Tests of connection admission. The unauthenticated peers here use the same protocols and libraries as Quarry, as a
// real attacker could.
import { once } from 'node:events';
import { connect } from 'node:net';
import { noise } from '@chainsafe/libp2p-noise';
import type { Libp2p } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { multiaddr } from '@multiformats/multiaddr';
import { createLibp2p } from 'libp2p';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { PeerId } from '@quarry/content';
import { errorCode, systemRandom } from '@quarry/runtime';
import { openCertificate } from '../src/certificate.ts';
import { certify } from '../src/credentials.ts';
import type { Credentials } from '../src/credentials.ts';
import { createIdentity } from '../src/identity.ts';
import type { Libp2pNetwork } from '../src/libp2p-network.ts';
import {
  bytes,
  connected,
  disconnected,
  newClusterKey,
  newCredentials,
  openUnnamedStream,
  startNode,
  startPair,
  startRawNode,
  text,
  until,
} from './nodes.ts';

/** Starts a libp2p node without a certificate. `prologueBytes` is its guess at the cluster's public key, if any. */
async function startUncertifiedPeer(prologueBytes?: Uint8Array): Promise<Libp2p> {
  const outsider = await createLibp2p({
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [noise(prologueBytes ? { prologueBytes } : {})],
    streamMuxers: [yamux()],
  });
  onTestFinished(async () => await outsider.stop());
  return outsider;
}

function address(node: Libp2pNetwork): string {
  return node.addresses()[0] ?? '';
}

describe('nodes in the same cluster', () => {
  test('connects two nodes of the same cluster and exchanges a call', async () => {
    const [one, other] = await startPair();
    other.handle('test', { maxRequestBytes: 10 }, async () => bytes('yes'));
    expect(text(await one.call(other.peerId, 'test', bytes('?'), { maxBytes: 10 }))).toBe('yes');
    expect(one.peers()).toEqual([other.peerId]);
    expect(other.peers()).toEqual([one.peerId]);
  });

  test("learns each peer's role from its certificate", async () => {
    const [node, seeder] = [await startNode(), await startNode({}, { role: 'seeder' })];
    expect(node.certificateOf(seeder.peerId)).toBeUndefined();
    await node.dial(seeder.peerId, seeder.addresses());
    expect([node.certificateOf(seeder.peerId)?.role, seeder.certificateOf(node.peerId)?.role]).toEqual([
      'seeder',
      'node',
    ]);
  });

  test('connects to an address that has no peer ID', async () => {
    const [one, other] = [await startNode(), await startNode()];
    const bare = address(other).replace(/\/p2p\/.*/, '');
    expect(await one.dialAddress(bare)).toBe(other.peerId);
  });
});

describe('node from another cluster', () => {
  test.for(['by peer', 'by address'] as const)(
    'rejects dials (%s) to and from another cluster with SWARM_OTHER_CLUSTER',
    async (how) => {
      const [one, foreign] = [await startNode(), await startNode({}, { clusterKey: newClusterKey() })];
      const dial = (from: Libp2pNetwork, to: Libp2pNetwork): Promise<unknown> =>
        how === 'by peer'
          ? from.dial(to.peerId, to.addresses())
          : from.dialAddress(address(to).replace(/\/p2p\/.*/, ''));
      for (const [from, to] of [
        [one, foreign],
        [foreign, one],
      ] as const) {
        const attempts = (): number => to.rejectedHosts()[0]?.attempts ?? 0;
        const before = attempts();
        await expect(dial(from, to)).rejects.toMatchObject({ code: 'SWARM_OTHER_CLUSTER', canRetry: false });
        await until(() => attempts() === before + 1);
        expect(to.rejectedHosts()).toMatchObject([{ host: '127.0.0.1' }]);
        expect([from.peers(), to.peers()]).toEqual([[], []]);
      }
    },
  );
});

describe('peer without a certificate', () => {
  test.for([
    ['no prologue', undefined],
    ['an empty prologue', new Uint8Array(0)],
    ['a guessed prologue', new Uint8Array(32).fill(1)],
  ] as const)('rejects connections to and from a peer with no certificate and %s', async ([, prologueBytes]) => {
    const node = await startNode();
    const outsider = await startUncertifiedPeer(prologueBytes);
    node.handle('test', { maxRequestBytes: 10 }, async () => bytes('secret'));
    await expect(outsider.dial(multiaddr(address(node)))).rejects.toThrow();
    await expect(outsider.dialProtocol(multiaddr(address(node)), '/quarry/call/1')).rejects.toThrow();
    const dial = node.dialAddress(String(outsider.getMultiaddrs()[0]));
    await expect(dial).rejects.toMatchObject({ code: 'SWARM_OTHER_CLUSTER' });
    expect(node.peers()).toEqual([]);
    expect(outsider.getConnections()).toEqual([]);
    expect(node.traffic()).toMatchObject({ receivedBytes: 0, sentBytes: 0 });
  });

  test('offers an unauthenticated peer no protocol that bypasses the handshake', async () => {
    const node = await startNode();
    const port = Number(/tcp\/(\d+)/.exec(address(node))?.[1]);
    const line = (protocol: string): Buffer =>
      Buffer.concat([Buffer.from([protocol.length + 1]), Buffer.from(`${protocol}\n`)]);
    const heard = await new Promise<string>((resolve, reject) => {
      const socket = connect(port, '127.0.0.1');
      const got: Buffer[] = [];
      const asks = [
        '/plaintext/2.0.0',
        '/tls/1.0.0',
        '/secio/1.0.0',
        '/yamux/1.0.0',
        '/quarry/call/1',
        '/ipfs/id/1.0.0',
        'ls',
      ];
      socket.on('data', (data: Buffer) => {
        got.push(data);
        // Expect one line for the multistream header and one per request, except that the response to `ls` has two.
        if (Buffer.concat(got).toString().split('\n').length > asks.length + 2) socket.destroy();
      });
      socket.on('close', () => resolve(Buffer.concat(got).toString()));
      socket.on('error', reject);
      socket.write(Buffer.concat(['/multistream/1.0.0', ...asks].map(line)));
    });
    const answers = heard
      .split('\n')
      .map((answer) => answer.slice(1))
      .filter((answer) => answer !== '');
    expect(answers).toEqual([
      '/multistream/1.0.0',
      'na',
      'na',
      'na',
      'na',
      'na',
      'na',
      expect.stringContaining('/noise'),
      '/quarry/join/2',
    ]);
    expect(answers.at(-2)?.match(/\/[a-z]+/g)).toEqual(['/noise']);
  });
});

describe('peer connections', () => {
  test('fails to dial an address if the peer that responds is not the expected one', async () => {
    const [one, other] = [await startNode(), await startNode()];
    const absent = await createIdentity(systemRandom);
    const there = address(other).replace(other.peerId, absent.peerId);
    await expect(one.dialAddress(there)).rejects.toMatchObject({ code: 'SWARM_BAD_ADDRESS' });
    await expect(one.dial(absent.peerId, [address(other)])).rejects.toMatchObject({ code: 'SWARM_BAD_ADDRESS' });
    expect(one.peers()).toEqual([]);
  });

  test('allows a peer to reconnect after hangUp()', async () => {
    const [one, other] = await startPair();
    const gone = [disconnected(one, other.peerId), disconnected(other, one.peerId)];
    other.hangUp(one.peerId);
    await Promise.all(gone);
    await one.dial(other.peerId, other.addresses());
    expect(one.peers()).toEqual([other.peerId]);
  });
});

test('admits a cluster member while an unauthenticated client holds many idle connections', async () => {
  const node = await startNode();
  const port = Number(/tcp\/(\d+)/.exec(address(node))?.[1]);
  const silent = Array.from({ length: 400 }, () => connect(port, '127.0.0.1').on('error', () => {}));
  onTestFinished(() => silent.forEach((socket) => void socket.destroy()));
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  const member = await startNode({ dialTimeoutMs: 600_000 });
  await member.dial(node.peerId, node.addresses());
  expect(member.peers()).toEqual([node.peerId]);
  // The member did not have to wait until the idle connections had timed out.
  expect(silent.some((socket) => !socket.destroyed)).toBe(true);
});

test.for([600, 20_000])(
  'sends few responses to an unauthenticated client that proposes %i protocols',
  async (count) => {
    const node = await startNode();
    const socket = connect(Number(/tcp\/(\d+)/.exec(address(node))?.[1]), '127.0.0.1').on('error', () => {});
    socket.resume().write(`\u0013/multistream/1.0.0\n${'\u0002a\n'.repeat(count)}`);
    await new Promise((resolve) => socket.once('close', resolve));
    expect(socket.bytesRead).toBeLessThan(100);
  },
);

test('disconnects a peer that proposes protocols endlessly on a stream', async () => {
  const [node, { libp2p }] = [await startNode(), await startRawNode()];
  const connection = await libp2p.dial(multiaddr(address(node)));
  await connected(node, libp2p.peerId.toString() as PeerId);
  const stream = await openUnnamedStream(connection);
  let answeredBytes = 0;
  stream.addEventListener('message', ({ data }) => (answeredBytes += data.byteLength));
  stream.send(Buffer.from(`\u0013/multistream/1.0.0\n${'\u0002a\n'.repeat(20_000)}`));
  await until(() => connection.status !== 'open' || answeredBytes > 4 * 3000);
  expect(connection.status).not.toBe('open');
});

test('keeps existing connections and rejects new ones at the connection limit', async () => {
  const node = await startNode({ maxConnections: 1 });
  const [first, second] = [await startNode(), await startNode()];
  await first.dial(node.peerId, node.addresses());
  await connected(node, first.peerId);
  await second.dial(node.peerId, node.addresses()).catch(() => undefined);
  await until(() => second.peers().length === 0);
  expect([node.peers(), first.peers()]).toEqual([[first.peerId], [node.peerId]]);
});

describe('compromised node', () => {
  const forgeries: Readonly<Record<string, (own: Credentials) => Promise<Credentials>>> = {
    'its certificate with a new identity': async (own) => ({
      ...own,
      identity: await createIdentity(systemRandom),
    }),
    "a seeder's certificate": async (own) => ({
      ...(await newCredentials({ role: 'seeder' })),
      identity: own.identity,
    }),
    'a self-signed certificate': async ({ identity, cluster }) => ({
      ...(await certify(identity, { role: 'seeder', name: 'test', zone: '' }, identity)),
      cluster,
    }),
  };
  test.for(Object.entries(forgeries))('rejects connections to and from a node that presents %s', async ([, forge]) => {
    const node = await startNode();
    const hostile = await startRawNode(await forge(await newCredentials()));
    await expect(hostile.open(node, '/quarry/call/1')).rejects.toThrow();
    await until(() => node.rejectedHosts().length === 1);
    await expect(node.dialAddress(String(hostile.libp2p.getMultiaddrs()[0]))).rejects.toThrow();
    expect(node.peers()).toEqual([]);
  });

  test('rejects a certificate with any modified byte or length', async () => {
    const { certificate, cluster } = await newCredentials();
    const { encoded } = certificate;
    expect(openCertificate(encoded, cluster)).toEqual(certificate);
    for (const [at, byte] of encoded.entries())
      for (const forged of [encoded.with(at, byte ^ 1), encoded.subarray(0, at), Uint8Array.of(...encoded, byte)])
        expect(openCertificate(forged, cluster)).toBeUndefined();
  });
});

test.for(['seeder', 'node'] as const)(
  'accepts a different peer at a bootstrap address only if it is a seeder: %s',
  async (role) => {
    const [node, other] = [await startNode(), await startNode({}, { role })];
    const lost = await createIdentity(systemRandom);
    const dialed = node.dialBootstrap([address(other).replace(other.peerId, lost.peerId)]).catch(errorCode);
    expect(await dialed).toBe(role === 'seeder' ? other.peerId : 'SWARM_BAD_ADDRESS');
  },
);

describe('banned peers', () => {
  test('disconnects a banned peer immediately, and neither accepts nor dials it again', async () => {
    const [host, malicious] = await startPair();
    const gone = [disconnected(host, malicious.peerId), disconnected(malicious, host.peerId)];
    host.ban(malicious.peerId, 'sent a bad chunk');
    await Promise.all(gone);
    // The host drops the connection once it learns the dialer's identity, so the dial may appear to succeed.
    await malicious.dial(host.peerId, host.addresses()).catch(() => undefined);
    await disconnected(malicious, host.peerId);
    expect(host.peers()).toEqual([]);
    await expect(host.dial(malicious.peerId, malicious.addresses())).rejects.toMatchObject({ code: 'SWARM_BANNED' });
    await expect(host.call(malicious.peerId, '/x', bytes(''), { maxBytes: 1 })).rejects.toMatchObject({
      code: 'SWARM_BANNED',
    });
    await expect(host.dialAddress(address(malicious).replace(/\/p2p\/.*/, ''))).rejects.toMatchObject({
      code: expect.stringMatching(/^SWARM_/),
    });
    expect(host.peers()).toEqual([]);
  });

  test('enforces bans from a previous run that are passed in the options', async () => {
    const malicious = await startNode();
    const host = await startNode({ banned: [malicious.peerId] });
    await malicious.dial(host.peerId, host.addresses()).catch(() => undefined);
    await disconnected(malicious, host.peerId);
    expect(host.peers()).toEqual([]);
  });

  test('allows connections to a peer again after it is unbanned', async () => {
    const [host, malicious] = await startPair();
    host.ban(malicious.peerId, 'sent a bad chunk');
    host.unban(malicious.peerId);
    await host.dial(malicious.peerId, malicious.addresses());
    expect(host.peers()).toEqual([malicious.peerId]);
  });

  test('disconnects a peer that is no longer admitted, as if it were banned', async () => {
    let isAdmitted = true;
    const [node, other] = [await startNode({}, { admits: () => isAdmitted }), await startNode()];
    node.handle('test', { maxRequestBytes: 10 }, async () => bytes('secret'));
    await other.dial(node.peerId, node.addresses());
    await connected(node, other.peerId);
    isAdmitted = false;
    await expect(other.call(node.peerId, 'test', bytes(''), { maxBytes: 10 })).rejects.toThrow();
    await disconnected(node, other.peerId);
  });

  test('still accepts other peers after banning one', async () => {
    const [host, malicious] = await startPair();
    host.ban(malicious.peerId, 'sent a bad chunk');
    const other = await startNode();
    await other.dial(host.peerId, host.addresses());
    await connected(host, other.peerId);
  });
});

describe('addresses', () => {
  test('reports the announce addresses instead of the listen addresses', async () => {
    const node = await startNode({ announce: ['/ip4/192.0.2.7/tcp/4801'] });
    expect(node.addresses()).toEqual([`/ip4/192.0.2.7/tcp/4801/p2p/${node.peerId}`]);
  });

  test.for(['', 'host:4801', '/ip4/1.2.3.4', '/ip4/300.1.1.1/tcp/1', '/ip4/1.2.3.4/tcp/1/p2p/nobody'])(
    'rejects the invalid address %j',
    async (bad) => {
      const node = await startNode();
      await expect(node.dialAddress(bad)).rejects.toMatchObject({ code: 'SWARM_BAD_ADDRESS' });
      const peer = (await createIdentity(systemRandom)).peerId;
      await expect(node.dial(peer, [bad])).rejects.toMatchObject({ code: 'SWARM_BAD_ADDRESS' });
    },
  );

  test('reports the address when a listen address is already in use', async () => {
    const node = await startNode();
    const taken = address(node).replace(/\/p2p\/.*/, '');
    await expect(startNode({ listen: [taken] })).rejects.toMatchObject({
      code: 'SWARM_BAD_ADDRESS',
      message: expect.stringContaining(taken),
    });
  });

  test('fails with a retryable SWARM_UNREACHABLE when nothing listens at the address', async () => {
    const node = await startNode();
    await expect(node.dialAddress('/ip4/127.0.0.1/tcp/1')).rejects.toMatchObject({
      code: 'SWARM_UNREACHABLE',
      canRetry: true,
    });
  });
});

test('rejects unknown network options', async () => {
  await expect(startNode({ maxConnection: 5 } as object)).rejects.toThrow(/unknown network options: maxConnection/);
});
