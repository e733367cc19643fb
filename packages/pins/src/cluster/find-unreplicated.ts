import { addPackSets, chunksOf, minusPackSets } from '@quarry/content';
import type { ChunkSet, PackId, PeerId } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import type { Fetcher } from '@quarry/tracker';

export type ChunksByPack = ReadonlyMap<PackId, ChunkSet>;
export type Holdings = Fetcher['holdings'];

/**
 * Asks the tracker which of these chunks none of these hosts has. Only whole segments count, because only they are
 * sure sources. Rejects like `Fetcher.holdings`.
 */
export async function findUnreplicated(
  holdings: Holdings,
  { chunks, hosts }: { readonly chunks: ChunksByPack; readonly hosts: readonly PeerId[] },
  options: Abortable,
): Promise<ChunksByPack> {
  if (hosts.length === 0) return minusPackSets(chunks, new Map());
  const byHost = await holdings(packsOf(chunks), options);
  const copied = new Map<PackId, ChunkSet>();
  for (const host of hosts) addPackSets(copied, byHost.get(host)?.whole ?? new Map());
  return minusPackSets(chunks, copied);
}

/** Asks the tracker how many of these hosts have the rarest of these chunks. Counts like `findUnreplicated`. */
export async function countReplicas(
  holdings: Holdings,
  { chunks, hosts }: { readonly chunks: ChunksByPack; readonly hosts: readonly PeerId[] },
  options: Abortable,
): Promise<number> {
  const byHost = await holdings(packsOf(chunks), options);
  let fewest = hosts.length;
  for (const [pack, needed] of chunks) {
    const copies = new Uint32Array(needed.chunkCount);
    for (const cached of hosts.flatMap((host) => byHost.get(host)?.whole.get(pack) ?? []))
      for (const chunk of chunksOf(cached)) copies[chunk] = (copies[chunk] ?? 0) + 1;
    for (const chunk of chunksOf(needed)) fewest = Math.min(fewest, copies[chunk] ?? 0);
  }
  return fewest;
}

function packsOf(chunks: ChunksByPack): Parameters<Holdings>[0] {
  return Array.from(chunks, ([pack, { chunkCount }]) => ({ pack, chunkCount }));
}
