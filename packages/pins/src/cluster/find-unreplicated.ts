import { addPackSets, chunksOf, minusPackSets } from '@quarry/content';
import type { ChunkSet, PackId, PeerId } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import type { Fetcher } from '@quarry/tracker';

export type ChunksByPack = ReadonlyMap<PackId, ChunkSet>;
export type Holdings = Fetcher['holdings'];

/**
 * Queries the tracker and returns those of `chunks` that none of `hosts` holds. Only complete segments count, because a
 * host is a reliable source only for those. Rejects with the errors of `Fetcher.holdings`.
 */
export async function findUnreplicated(
  holdings: Holdings,
  { chunks, hosts }: { readonly chunks: ChunksByPack; readonly hosts: readonly PeerId[] },
  options: Abortable,
): Promise<ChunksByPack> {
  if (hosts.length === 0) return minusPackSets(chunks, new Map());
  const byHost = await holdings(packsOf(chunks), options);
  const replicated = new Map<PackId, ChunkSet>();
  for (const host of hosts) addPackSets(replicated, byHost.get(host)?.whole ?? new Map());
  return minusPackSets(chunks, replicated);
}

/** Queries the tracker and returns how many of `hosts` hold the rarest of `chunks`. Only complete segments count. */
export async function countReplicas(
  holdings: Holdings,
  { chunks, hosts }: { readonly chunks: ChunksByPack; readonly hosts: readonly PeerId[] },
  options: Abortable,
): Promise<number> {
  const byHost = await holdings(packsOf(chunks), options);
  let fewest = hosts.length;
  for (const [pack, needed] of chunks) {
    const replicas = new Uint32Array(needed.chunkCount);
    for (const cached of hosts.flatMap((host) => byHost.get(host)?.whole.get(pack) ?? []))
      for (const chunk of chunksOf(cached)) replicas[chunk] = (replicas[chunk] ?? 0) + 1;
    for (const chunk of chunksOf(needed)) fewest = Math.min(fewest, replicas[chunk] ?? 0);
  }
  return fewest;
}

function packsOf(chunks: ChunksByPack): Parameters<Holdings>[0] {
  return Array.from(chunks, ([pack, { chunkCount }]) => ({ pack, chunkCount }));
}
