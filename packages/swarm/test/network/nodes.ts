// Real nodes on loopback for tests: each ends with its test, whatever came of it.
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import type { PeerId } from '@quarry/content';
import { silentLogger, systemClock, systemRandom } from '@quarry/runtime';
import { expect, onTestFinished } from 'vitest';
import type { BulkMode, BulkOptions } from '../../src/bulk/bulk-options.ts';
import { runBulkThread } from '../../src/bulk/bulk-thread.ts';
import type { BulkThreadStart } from '../../src/bulk/bulk-thread.ts';
import { createBulkNetwork } from '../../src/bulk/create-bulk-network.ts';
import type { BulkNetwork } from '../../src/bulk/create-bulk-network.ts';
import { generateClusterKey, parseClusterKey } from '../../src/network/cluster-key.ts';
import type { ClusterKey } from '../../src/network/cluster-key.ts';
import { createIdentity } from '../../src/network/identity.ts';
import { createLibp2pNetwork } from '../../src/network/libp2p-network.ts';
import type { Libp2pNetwork, NetworkDeps } from '../../src/network/libp2p-network.ts';
import { networkDefaults } from '../../src/network/network-options.ts';
import type { NetworkOptions } from '../../src/network/network-options.ts';
import type { PacedAnswer } from '../../src/ports/network.ts';

export function newClusterKey(): ClusterKey {
  return parseClusterKey(generateClusterKey(systemRandom));
}

const commonKey = newClusterKey();

/** A way for requests to travel. What the suites ask of a node holds for all. */
export interface Carrier {
  readonly name: string;
  readonly bulk: BulkMode | undefined;
  readonly startNode: (options?: Partial<NetworkOptions>, deps?: Partial<NetworkDeps>) => Promise<Libp2pNetwork>;
  /** Two nodes, the first connected to the second by a dial of its own. */
  readonly startPair: (
    options?: Partial<NetworkOptions>,
    deps?: Partial<NetworkDeps>,
  ) => Promise<readonly [Libp2pNetwork, Libp2pNetwork]>;
}

function carrierOf(name: string, bulk: BulkMode | undefined): Carrier {
  const start: Carrier['startNode'] = bulk ? (...args) => startBulkNode(bulk, ...args) : startNode;
  return {
    name,
    bulk,
    startNode: start,
    async startPair(options, deps) {
      const [one, other] = [await start(options, deps), await start(options, deps)];
      await one.dial(other.peerId, other.addresses());
      await connected(other, one.peerId);
      return [one, other];
    },
  };
}

export const carriers: readonly Carrier[] = [
  carrierOf('libp2p streams', undefined),
  carrierOf('bulk connections over TLS', 'tls'),
  carrierOf('bulk connections over plain TCP', 'plain'),
];

/** Every protocol that a suite asks for. */
const BULK_PROTOCOLS = ['test', 'nobody', 'a', 'b', 'c'].map((name) => `/quarry/${name}/1`);

/**
 * A node that uses bulk connections for all protocols of the tests. Options that libp2p streams and bulk connections
 * have in common are the same for both.
 */
export async function startBulkNode(
  mode: BulkMode,
  options: Partial<NetworkOptions> = {},
  deps: Partial<NetworkDeps> = {},
  bulk: Partial<BulkOptions> = {},
): Promise<BulkNetwork> {
  const node = await startNode(options, deps);
  const { maxStreamsPerPeer, maxServedPerPeer, idleTimeoutMs, idleStreamMs } = { ...networkDefaults, ...options };
  const network = await createBulkNetwork(
    node,
    { logger: deps.logger ?? silentLogger, runThread: (start) => runInThisThread(start, deps) },
    {
      mode,
      protocols: BULK_PROTOCOLS,
      listen: ['/ip4/127.0.0.1/tcp/0'],
      maxConnectionsPerPeer: maxStreamsPerPeer,
      maxServedPerPeer,
      idleTimeoutMs,
      answerIdleMs: idleTimeoutMs,
      idleConnectionMs: idleStreamMs,
      connectTimeoutMs: 30_000,
      connectPatienceMs: 30_000,
      ...bulk,
    },
  );
  onTestFinished(() => network.close());
  return network;
}

/** With the clock of the test, and without the time that a worker needs to start. Its messages travel as usual. */
export async function runInThisThread(start: BulkThreadStart, deps: Partial<NetworkDeps> = {}): Promise<void> {
  const closed = once(start.port, 'close');
  await runBulkThread({ clock: systemClock, random: systemRandom, ...deps }, start);
  await closed;
}

/** That nothing took another way than it should have. */
export function expectNoFallback(...nodes: readonly Libp2pNetwork[]): void {
  for (const node of nodes) if ('bulk' in node) expect((node as BulkNetwork).bulk().fallbacks).toBe(0);
}

export async function startNode(
  options: Partial<NetworkOptions> = {},
  deps: Partial<NetworkDeps> = {},
): Promise<Libp2pNetwork> {
  const node = await createLibp2pNetwork(
    {
      identity: deps.identity ?? (await createIdentity(systemRandom)),
      clusterKey: commonKey,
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

/**
 * Polls until the condition holds, with pauses in which the nodes can use the processor. The timeout of the test ends
 * it.
 */
export async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await setTimeout(1);
}

/** Bytes of which no range equals another one nearby. Another `seed` gives other bytes. */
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

/** An answer that is sent in slices of the sizes that `slices` yields. If `body` is a length, it has zeros. */
export function inSlices(body: Uint8Array | number, slices: Iterator<number> | AsyncIterator<number>): PacedAnswer {
  return {
    head: new Uint8Array(0),
    body: typeof body === 'number' ? new Uint8Array(body) : body,
    async pace(leftBytes) {
      const next = await slices.next();
      if (next.done) throw new Error('the source of the answer has failed');
      return Math.min(leftBytes, next.value);
    },
  };
}
