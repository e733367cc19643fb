import type { ImageRef } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { findUnreplicated } from '../cluster/find-unreplicated.ts';
import type { GapDeps } from './find-gaps.ts';
import { readNeeds, type SnapshotCache } from './snapshots.ts';

/**
 * Whether the connected compute hosts hold all chunks of a signed image's own packs. Rejects with the errors of
 * `Fetcher.holdings`.
 */
export async function isOnHosts(
  deps: SnapshotCache & Pick<GapDeps, 'holdings' | 'nodes'>,
  ref: ImageRef,
  options: Abortable,
): Promise<boolean> {
  const needs = await readNeeds(deps, ref);
  if (!needs) return false;
  const chunks = new Map(needs.chunks.entries().filter(([pack]) => needs.ownPacks.has(pack)));
  return (await findUnreplicated(deps.holdings, { chunks, hosts: deps.nodes() }, options)).size === 0;
}
