import type { MemberLink, PackRuns, PlanFacts, PlanImage, PlanMember } from '../../../../src/features/plan/api.ts';
import type { CpuCosts } from '../../../../src/features/plan/cpu-costs.ts';

export const KIB64 = 65_536;

export const link: MemberLink = { linkBytesPerSecond: 125e6, uploadBytesPerSecond: null, downloadBytesPerSecond: null };

/** Round numbers, so that a new measurement changes no test. */
export const cpuCosts: CpuCosts = {
  unshelve: { all: 8, busiest: 2 },
  send: { all: 2, busiest: 1 },
  download: { all: 1, busiest: 0.5 },
};

/** A node called `peer`, in the zone that its name begins with. */
export function node(peer: string, holds: readonly PackRuns[] = [], zone: string = peer.slice(0, 1)): PlanMember {
  return { peer, zone, role: 'node', addresses: [`/ip4/10.0.0.${peer.slice(1)}/tcp/4747`], link, holds };
}

export function seeder(holds: readonly PackRuns[] = []): PlanMember {
  return { peer: 'seeder', zone: 'store', role: 'seeder', addresses: ['/dns4/store/tcp/4747'], link, holds };
}

export function image(name: string, chunks: readonly PackRuns[], imageBytes: number = 2 ** 26): PlanImage {
  return { image: name, kind: 'known', imageBytes, domain: 'public', chunks };
}

/** Packs of 1,024 chunks of 64 KiB, asked of a seeder with 1 Gbit/s and without limits. */
export function factsOf(
  facts: Partial<PlanFacts> & Pick<PlanFacts, 'members' | 'images'>,
  packs: number = 4,
): PlanFacts {
  return {
    atMs: 1_000_000,
    self: 'seeder',
    limits: {
      uploadBytesPerSecond: null,
      downloadBytesPerSecond: null,
      originBytesPerSecond: null,
      originReads: null,
    },
    packs: Array.from({ length: packs }, () => ({ chunkCount: 1024, lengths: null, lastBytes: KIB64 })),
    wireRatio: 1,
    ...facts,
  };
}
