import { chunkNeeds, chunksOf } from '@quarry/content';
import type { Manifest, PackDescriptor, PackId, PackStore } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Clock, Logger, Waiting } from '@quarry/runtime';
import type { QuarrySwarm } from '@quarry/swarm';
import { askEach } from '../../common/waiting.ts';
import { findDescriptors } from '../../images/list-images.ts';

interface CopiesDeps {
  readonly store: Pick<PackStore, 'findPack'>;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'askHoldings' | 'findDescriptor'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Asks all other compute hosts which chunks of an image they have. Resolves to the number of hosts that have its rarest
 * chunk, or to null if the chunks are unknown. Hosts that do not answer count as having nothing.
 */
export async function countCopies(
  { store, swarm, clock, logger }: CopiesDeps,
  manifest: Manifest,
  { signal }: Waiting,
): Promise<number | null> {
  const descriptors = await findDescriptors({ store, swarm }, manifest, signal);
  if (!descriptors) return null;
  const byId = new Map(descriptors.map((descriptor) => [descriptor.id, descriptor]));
  const needs = chunkNeeds(manifest, (id) => byId.get(id) as PackDescriptor);
  const copies = new Map<PackId, Uint32Array>();
  for (const [pack, { chunkCount }] of needs) copies.set(pack, new Uint32Array(chunkCount));
  const nodes = swarm.members().filter(({ role }) => role === 'node');
  await askEach(
    nodes,
    { clock, signal },
    async (node, waiting) => {
      const asked = [...needs].map(([id, { chunkCount }]) => ({ id, chunkCount }));
      for (const [pack, held] of await swarm.askHoldings(node, asked, waiting)) {
        const counts = copies.get(pack);
        if (counts) for (const chunk of chunksOf(held)) counts[chunk] = (counts[chunk] ?? 0) + 1;
      }
    },
    ({ peer }, error) => logger.debug('a host did not report its chunks', { peer, code: errorCode(error) }),
  );
  let fewest = nodes.length;
  for (const [pack, needed] of needs)
    for (const chunk of chunksOf(needed)) fewest = Math.min(fewest, copies.get(pack)?.[chunk] ?? 0);
  return fewest;
}
