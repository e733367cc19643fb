import type { ImageRef } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { findUncopied } from '../cluster/find-uncopied.ts';
import { readNeeds, type ReadinessDeps } from './readiness.ts';
import { findSigned } from './snapshots.ts';

/** Whether connected compute hosts have all private chunks of a signed image. Rejects like `Fetcher.holdings`. */
export async function isOnHosts(
  deps: Pick<ReadinessDeps, 'store' | 'catalog' | 'trust' | 'holdings' | 'nodes'>,
  ref: ImageRef,
  options: Abortable,
): Promise<boolean> {
  const [record] = await findSigned(deps, ref);
  const manifest = record && (await deps.catalog.findManifest(record.manifest, options));
  const needs = manifest && (await readNeeds(deps, manifest.id));
  if (!manifest || !needs) return false;
  const chunks = new Map(needs.entries().filter(([pack]) => manifest.secrets.has(pack)));
  return (await findUncopied(deps.holdings, { chunks, hosts: deps.nodes() }, options)).size === 0;
}
