import { imageRef } from '@quarry/content';
import { createTestNode, type TestNode } from '../../../image/test/support/test-node.ts';
import { createStoreBackedSwarm } from '../../../image/test/support/store-backed-swarm.ts';
import type { FetchEnd } from '../../src/fetch-records/fetch-recorder.ts';
import type { FetchRoutesDeps } from '../../src/images/fetch-routes.ts';
import { createMetrics } from '../../src/metrics/metrics.ts';

/** A host in memory that trusts these seeders, and has them as its peers. `ended` gets the records of its downloads. */
export function createFetchDeps(seeders: readonly TestNode[]): FetchRoutesDeps & { readonly ended: FetchEnd[] } {
  const node = createTestNode();
  const ended: FetchEnd[] = [];
  return {
    ...node,
    ended,
    swarm: createStoreBackedSwarm(node.store, seeders),
    trust: { publishers: seeders.map(({ signer }) => signer.publicKey) },
    reads: { openOriginRead: async () => ({ take: async () => {}, release() {} }) },
    metrics: createMetrics(),
    fetchLog: { fetchEnded: (end) => void ended.push(end) },
    peerOfKey: () => '',
    peers: () => seeders.length,
    expectsPeers: false,
    whyAlone: () => undefined,
    isRefused: () => false,
    findImage: async (text) => imageRef(text),
    nameOf: (image) => image,
    isDraining: () => false,
    stayWithinBudget: async () => {},
  };
}
