// Starts real network nodes on loopback. Each node is closed when its test finishes, whether or not the test passed.
import { setTimeout } from 'node:timers/promises';
import type { Connection, Libp2p, Stream, StreamMuxer } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { multiaddr } from '@multiformats/multiaddr';
import { createLibp2p } from 'libp2p';
import type { PeerId } from '@quarry/content';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { onTestFinished } from 'vitest';
import type { Role } from '../src/certificate.ts';
import { generateClusterKey, parseClusterKey } from '../src/cluster-key.ts';
import type { ClusterKey } from '../src/cluster-key.ts';
import { clusterNoise } from '../src/cluster-noise.ts';
import { certify } from '../src/credentials.ts';
import type { Credentials } from '../src/credentials.ts';
import { createIdentity } from '../src/identity.ts';
import type { Identity } from '../src/identity.ts';
import { createLibp2pNetwork } from '../src/libp2p-network.ts';
import type { Libp2pNetwork, NetworkDeps } from '../src/libp2p-network.ts';
import type { NetworkOptions } from '../src/network-options.ts';

export function newClusterKey(): ClusterKey {
  return parseClusterKey(generateClusterKey(systemRandom));
}

interface HostOptions {
  readonly identity?: Identity;
  readonly clusterKey?: ClusterKey;
  readonly role?: Role;
}

const commonKey = newClusterKey();

/** Issues credentials for the shared test cluster, with a new identity unless `host` specifies one. */
export async function newCredentials(host: HostOptions = {}): Promise<Credentials> {
  const { identity = await createIdentity(systemRandom), clusterKey = commonKey, role = 'node' } = host;
  return await certify(identity, { role, name: 'test', zone: '' }, clusterKey);
}

export async function startNode(
  options: Partial<NetworkOptions> = {},
  deps: Partial<NetworkDeps> & HostOptions = {},
): Promise<Libp2pNetwork> {
  const node = await createLibp2pNetwork(
    {
      ...(await newCredentials(deps)),
      clock: systemClock,
      random: systemRandom,
      logger: silentLogger,
      ...deps,
    },
    { listen: ['/ip4/127.0.0.1/tcp/0'], ...options },
  );
  onTestFinished(() => node.close());
  return node;
}

/** Starts two nodes, and connects the first to the second. */
export async function startPair(
  options: Partial<NetworkOptions> = {},
  deps: Partial<NetworkDeps> = {},
): Promise<readonly [Libp2pNetwork, Libp2pNetwork]> {
  const [one, other] = [await startNode(options, deps), await startNode(options, deps)];
  await one.dial(other.peerId, other.addresses());
  await connected(other, one.peerId);
  return [one, other];
}

export interface RawNode {
  readonly libp2p: Libp2p;
  open(node: Libp2pNetwork, protocol: string): Promise<Stream>;
}

/**
 * Starts a bare libp2p node that presents the given certificate but does not follow any other Quarry protocol rules.
 */
export async function startRawNode(given?: Credentials): Promise<RawNode> {
  const credentials = given ?? (await newCredentials());
  const libp2p = await createLibp2p({
    privateKey: credentials.identity.privateKey,
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [clusterNoise({ ...credentials, onCertificate() {}, onRejectedHost() {} })],
    streamMuxers: [yamux()],
  });
  onTestFinished(async () => await libp2p.stop());
  return { libp2p, open: (node, protocol) => libp2p.dialProtocol(multiaddr(node.addresses()[0]), protocol) };
}

/** Opens a stream without negotiating a protocol. */
export async function openUnnamedStream(connection: Connection): Promise<Stream> {
  return await (connection as unknown as { readonly muxer: StreamMuxer }).muxer.createStream();
}

/** Resolves when the remote side has reset the stream, or both sides have closed it. */
export function ended(stream: Stream): Promise<void> {
  return until(() => stream.status !== 'open');
}

/**
 * Waits for one round trip, so that the peer has received everything sent so far and the node has seen its reaction.
 */
export async function roundTrip(node: Libp2pNetwork, peer: Libp2pNetwork): Promise<void> {
  await node.call(peer.peerId, 'unknown', bytes(''), { maxBytes: 0 }).catch(() => {});
}

export function connected(node: Libp2pNetwork, peer: PeerId): Promise<void> {
  return new Promise((resolve) => {
    if (node.peers().includes(peer)) return resolve();
    const forget = node.listen({
      peerConnected(who) {
        if (who !== peer) return;
        forget();
        resolve();
      },
    });
  });
}

export function disconnected(node: Libp2pNetwork, peer: PeerId): Promise<void> {
  return new Promise((resolve) => {
    if (!node.peers().includes(peer)) return resolve();
    const forget = node.listen({
      peerDisconnected(who) {
        if (who !== peer) return;
        forget();
        resolve();
      },
    });
  });
}

/** Polls until the condition is true, yielding between checks so that the nodes can run. Relies on the test timeout. */
export async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await setTimeout(1);
}

/** Generates test data in which nearby ranges differ from each other. Each `seed` produces different data. */
export function pattern(byteLength: number, seed = 0): Uint8Array {
  const content = new Uint8Array(byteLength);
  for (let i = 0; i < byteLength; i += 1) content[i] = i * 31 + (i >> 8) + seed;
  return content;
}

export function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('utf8');
}

export function bytes(content: string): Uint8Array {
  return new Uint8Array(Buffer.from(content, 'utf8'));
}
