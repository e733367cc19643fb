import type { OriginReadLimiter, Manifest } from '@quarry/content';
import { createCacheBackedSwarm } from './cache-backed-swarm.ts';
import type { Peer, CacheBackedSwarm } from './cache-backed-swarm.ts';
import { createTestNode } from './test-node.ts';
import type { TestNode } from './test-node.ts';

export interface FetchNode extends TestNode {
  readonly trust: { readonly keys: readonly Uint8Array[] };
  readonly swarm: CacheBackedSwarm;
  readonly reads: OriginReadLimiter;
  readonly peers: readonly Peer[];
}

/** Allows unlimited reads from the origin. */
export const reads: OriginReadLimiter = {
  openOriginRead: async () => ({ take: async () => {}, release() {} }),
};

/** Creates a node that trusts `publisher` and fetches from the given peers. */
export function createFetchNode(publisher: TestNode, peers: readonly Peer[]): FetchNode {
  return connect(createTestNode(), [publisher], peers);
}

/** Returns the same node, configured to trust the given publishers and fetch from the given peers. */
export function connect(node: TestNode, publishers: readonly TestNode[], peers: readonly Peer[]): FetchNode {
  const trust = { keys: publishers.map(({ signer }) => signer.publicKey) };
  const swarm = createCacheBackedSwarm(node.cache, peers);
  return { ...node, peers, trust, swarm, reads };
}

/**
 * Creates a peer that has the records, manifest and descriptors of one of `seeder`'s images, but none of its chunks.
 */
export async function createMetadataOnlyPeer(seeder: TestNode, manifest: Manifest): Promise<TestNode> {
  const peer = createTestNode();
  await peer.catalog.putManifest(manifest);
  for await (const record of seeder.catalog.listRecords()) await peer.catalog.putRecord(record);
  for (const pack of manifest.packs) {
    const descriptor = await seeder.cache.findPack(pack);
    if (descriptor) await peer.cache.addPack(descriptor);
  }
  return peer;
}
