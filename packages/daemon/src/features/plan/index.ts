/** `quarry plan`: forecasts how long a batch of unshelves will take. Documentation: docs/planning.md. */
import type { PackStore } from '@quarry/content';
import { textsOf } from '../../control/body-fields.ts';
import type { Feature, Node } from '../../node/node.ts';
import { limitsOf } from '../../operator/limits.ts';
import { gatherFacts } from './api.ts';
import type { MemberLink } from './api.ts';
import { addCommands } from './cli.ts';
import type { PlanningDeps } from './collect-facts.ts';

export const plan: Feature = {
  name: 'plan',
  addCommands,
  async open({ self, swarm, network, memberViews, trustsKey, store, ...node }) {
    const limits = () => limitsOf(swarm.rates());
    const ownLink = async (): Promise<MemberLink> => {
      const { uploadBytesPerSecond, downloadBytesPerSecond } = limits();
      return { linkBytesPerSecond: node.linkBytesPerSecond ?? null, uploadBytesPerSecond, downloadBytesPerSecond };
    };
    memberViews.provide('link', ownLink);
    const deps: PlanningDeps = {
      ...node,
      self: { ...self, addresses: network.addresses() },
      store,
      swarm,
      members: () => swarm.members(),
      askHoldings: (member, packs, waiting) => swarm.askHoldings(member, packs, waiting),
      askLink: (peer, waiting) => swarm.askView(peer, 'link', {}, waiting),
      trusts: ({ publisher }) => trustsKey(publisher),
      ownLink,
      limits,
      findId: (image, waiting) => node.names.find(image, waiting),
      wireRatio: () => wireRatioOf(swarm, store),
    };

    node.serve(gatherFacts, async ({ args, signal }) => {
      const { collectFacts } = await import('./collect-facts.ts');
      return await collectFacts(deps, textsOf(args, 'images'), { signal });
    });
  },
};

/** Bytes on the link per byte of image, 0 to 1: measured while sending, or else estimated from the compression on this disk. */
function wireRatioOf(swarm: Node['swarm'], store: PackStore): number {
  const { sentByEncoding, sentPlainBytes } = swarm.figures();
  if (sentPlainBytes >= ENOUGH_BYTES) return Math.min(1, (sentByEncoding.plain + sentByEncoding.zstd) / sentPlainBytes);
  const { presentBytes, storedBytes } = store.usage();
  return presentBytes > 0 && storedBytes > 0 ? Math.min(1, storedBytes / presentBytes) : 1;
}

/** Fewer sent bytes say nothing about the average. */
const ENOUGH_BYTES = 64 * 2 ** 20;
