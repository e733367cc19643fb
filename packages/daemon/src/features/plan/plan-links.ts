import { UNKNOWN_LINK_BYTES_PER_SECOND } from '@quarry/content';
import { formatRate } from '@quarry/runtime';
import type { PlanFacts, PlanMember } from './api.ts';

/** Link speeds from the command line, in bytes per second. Undefined: not given. */
export interface GivenLinks {
  readonly host?: number | undefined;
  readonly origin?: number | undefined;
  readonly zone?: number | undefined;
}

/**
 * Link speeds in bytes per second. Infinity means no limit. Unknown speeds are assumed, and the forecast lists these
 * assumptions.
 */
export interface PlanLinks {
  /** One entry per element of `PlanFacts.members`. */
  readonly hosts: readonly HostLink[];
  /** Link of the store. */
  readonly originBytesPerSecond: number;
  /** Uplink of a zone. Infinity: it is not narrower than the links of the hosts. */
  readonly zoneBytesPerSecond: number;
}

interface HostLink {
  readonly upBytesPerSecond: number;
  readonly downBytesPerSecond: number;
}

/** Returns the links and limits for the forecast, and the assumptions as text. */
export function planLinks(
  { members, self }: PlanFacts,
  given: GivenLinks,
): { readonly links: PlanLinks; readonly assumptions: readonly string[] } {
  const here = members.find(({ peer }) => peer === self);
  const assumed = here?.link?.linkBytesPerSecond ?? UNKNOWN_LINK_BYTES_PER_SECOND;
  const speedOf = ({ link }: PlanMember): number => given.host ?? link?.linkBytesPerSecond ?? assumed;
  const nodes = members.filter(({ role }) => role === 'node');
  // All seeders share one link to the store.
  const seeder = [here, ...members].find((member) => member?.role === 'seeder');
  const origin = given.origin ?? seeder?.link?.linkBytesPerSecond ?? given.host ?? assumed;

  const assumptions: string[] = [];
  const unknown = nodes.filter(({ link }) => (link?.linkBytesPerSecond ?? null) === null).length;
  if (given.host === undefined && unknown > 0)
    assumptions.push(
      `${unknown} of ${nodes.length} hosts did not report the speed of their link. The forecast assumes ${formatRate(assumed)} (change it with --link).`,
    );
  const silent = nodes.filter(({ link }) => link === null).length;
  if (silent > 0)
    assumptions.push(
      `${silent} of ${nodes.length} hosts did not report their upload and download limits. The forecast assumes none.`,
    );
  if (given.origin === undefined && (seeder?.link?.linkBytesPerSecond ?? null) === null)
    assumptions.push(
      `The forecast assumes ${formatRate(origin)} for the link of the image store (change it with --origin-link).`,
    );
  if (given.zone === undefined && new Set(nodes.map(({ zone }) => zone)).size > 1)
    assumptions.push('The forecast assumes unlimited links between zones (change it with --zone-link).');
  return {
    links: {
      hosts: members.map((member) => ({
        upBytesPerSecond: Math.min(speedOf(member), member.link?.uploadBytesPerSecond ?? Infinity),
        downBytesPerSecond: Math.min(speedOf(member), member.link?.downloadBytesPerSecond ?? Infinity),
      })),
      originBytesPerSecond: Math.min(origin, seeder?.link?.uploadBytesPerSecond ?? Infinity),
      zoneBytesPerSecond: given.zone ?? Infinity,
    },
    assumptions,
  };
}
