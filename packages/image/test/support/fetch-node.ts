import type { ImageReads, Manifest } from '@quarry/content';
import { createCacheBackedSwarm } from './cache-backed-swarm.ts';
import type { Peer, CacheBackedSwarm } from './cache-backed-swarm.ts';
import { createTestNode } from './test-node.ts';
import type { TestNode } from './test-node.ts';

export interface FetchNode extends TestNode {
  readonly trust: { readonly keys: readonly Uint8Array[] };
  readonly swarm: CacheBackedSwarm;
  readonly reads: ImageReads;
  readonly peers: readonly Peer[];
}

/** No limit on reads from the origin. */
export const reads: ImageReads = {
  openOriginRead: async () => ({ take: async () => {}, release() {} }),
};

/** A node that trusts what `publisher` signs, and fetches from these peers. */
export function createFetchNode(publisher: TestNode, peers: readonly Peer[]): FetchNode {
  return connect(createTestNode(), [publisher], peers);
}

/** The same host, among these publishers and peers. */
export function connect(node: TestNode, publishers: readonly TestNode[], peers: readonly Peer[]): FetchNode {
  const trust = { keys: publishers.map(({ signer }) => signer.publicKey) };
  const swarm = createCacheBackedSwarm(node.cache, peers);
  return { ...node, peers, trust, swarm, reads };
}

/** A peer that knows all about an image of `seeder` and has none of its chunks. */
export async function createKnowingPeer(seeder: TestNode, manifest: Manifest): Promise<TestNode> {
  const peer = createTestNode();
  await peer.catalog.putManifest(manifest);
  for await (const record of seeder.catalog.listRecords()) await peer.catalog.putRecord(record);
  for (const pack of manifest.packs) {
    const descriptor = await seeder.cache.findPack(pack);
    if (descriptor) await peer.cache.addPack(descriptor);
  }
  return peer;
}
