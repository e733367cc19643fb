import { addRun, createChunkSet, segmentChunks, segmentCount } from '@quarry/content';
import type { ChunkSet, PackId, PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Abortable, Clock } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';
import type { Fetcher } from './fetcher-port.ts';
import * as messages from './query-messages.ts';

const POLL_MS = 100;

/** Queries the tracker about which hosts have which segments. The calls wait until a tracker is available. */
export function createSegmentQueries(deps: {
  readonly client: Pick<TrackerClient, 'current'>;
  readonly network: Pick<Network, 'call'>;
  readonly clock: Clock;
}): Pick<Fetcher, 'holdings' | 'atRisk'> {
  const { client, network, clock } = deps;
  const send = async (name: string, request: Uint8Array, { signal }: Abortable): Promise<Uint8Array> => {
    for (;;) {
      const tracker = client.current();
      if (tracker)
        return await network.call(tracker.peer, name, request, { signal, maxBytes: messages.MAX_RESPONSE_BYTES });
      await clock.sleep(POLL_MS, { signal });
    }
  };
  return {
    async holdings(packs, options) {
      const chunkCounts = new Map(packs.map(({ pack, chunkCount }) => [pack, chunkCount]));
      const ids = [...chunkCounts.keys()];
      const byHost = new Map<PeerId, { whole: Map<PackId, ChunkSet>; partial: PackId[] }>();
      for (let at = 0; at < ids.length; at += messages.MAX_QUERY_PACKS) {
        const query = messages.holdingsQuery.encode({ packs: ids.slice(at, at + messages.MAX_QUERY_PACKS) });
        const answer = messages.holdingsAnswer.decode(await send(messages.HOLDINGS_CALL, query, options));
        for (const { peer, holdings } of answer.hosts) {
          const host = byHost.get(peer) ?? { whole: new Map<PackId, ChunkSet>(), partial: [] };
          byHost.set(peer, host);
          for (const { pack, whole, partial } of holdings) {
            const chunkCount = chunkCounts.get(pack);
            if (chunkCount && whole.length > 0) host.whole.set(pack, chunksOfSegments(chunkCount, whole));
            if (chunkCount && partial.length > 0) host.partial.push(pack);
          }
        }
      }
      return byHost;
    },
    atRisk: async (minHolders, options) =>
      messages.atRiskAnswer.decode(
        await send(messages.AT_RISK_CALL, messages.atRiskQuery.encode({ minHolders }), options),
      ),
  };
}

function chunksOfSegments(chunkCount: number, segments: readonly number[]): ChunkSet {
  const chunks = createChunkSet(chunkCount);
  for (const segment of segments) {
    const { first, count } = segmentChunks(chunkCount, segment);
    if (segment < segmentCount(chunkCount)) addRun(chunks, first, count);
  }
  return chunks;
}
