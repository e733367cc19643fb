import { imageRef } from '@quarry/content';
import { createDownloadTable, type DownloadTable } from '@quarry/download/history';
import { createTestNode, type TestNode } from '../../../image/test/support/test-node.ts';
import { createCacheBackedSwarm } from '../../../image/test/support/cache-backed-swarm.ts';
import type { FetchRoutesDeps } from '../../src/features/fetch/fetch-routes.ts';

/** Creates the dependencies for an in-memory host that trusts these seeders and has them as its peers. */
export function createFetchDeps(seeders: readonly TestNode[]): FetchRoutesDeps & { readonly downloads: DownloadTable } {
  const node = createTestNode();
  return {
    ...node,
    swarm: createCacheBackedSwarm(node.cache, seeders),
    trust: { keys: seeders.map(({ signer }) => signer.publicKey) },
    reads: { openOriginRead: async () => ({ take: async () => {}, release() {} }) },
    downloads: createDownloadTable(node),
    peers: () => seeders.length,
    expectsPeers: false,
    isolationReason: () => undefined,
    isRefused: () => false,
    findImage: async (text) => imageRef(text),
    nameOf: (image) => image,
    isDraining: () => false,
    stayWithinBudget: async () => {},
  };
}
