import { bindingPart, boundOf } from '@quarry/content/bound';
import type { BoundParts } from '@quarry/content/bound';
import { finiteOrNull } from '../../common/call-types.ts';
import { batchNeeds, bestHosts } from './batch-needs.ts';
import type { HostNeed, ImageHosts } from './batch-needs.ts';
import type { PlanInput, PlanLinks } from './batch.ts';
import { cpuBytesPerSecond, noCpuCosts } from './cpu-costs.ts';
import { expectedEndsMs } from './expected-time.ts';
import type { PlanOptions } from './expected-time.ts';
import { planWorkload } from './plan-workload.ts';

/**
 * The forecast. Bytes are uncompressed, and durations count from the start of the batch. A duration without end is
 * null, and so is a rate without limit.
 */
export interface Plan {
  /** Unix milliseconds at which the nodes reported what they have. */
  readonly atMs: number;
  readonly unshelves: readonly PlannedEnd[];
  readonly hosts: readonly HostPlan[];
  readonly images: readonly ImageHosts[];
  readonly neededBytes: number;
  /** Bytes that the store must send once. */
  readonly storeBytes: number;
  /** The part of `storeBytes` that no seeder holds. It is read from Glance. */
  readonly glanceBytes: number;
  /** T*, the lower bound: no schedule is faster. */
  readonly bound: {
    readonly seconds: number | null;
    /** The bottleneck, as text. */
    readonly by: string;
    readonly parts: Readonly<Record<keyof BoundParts, number | null>>;
  };
  readonly expected: {
    readonly seconds: number | null;
    /** The forecast if image data cost no CPU time. */
    readonly linksOnlySeconds: number | null;
    /** Whether CPU time makes the batch clearly longer than the links alone would. */
    readonly isCpuLimited: boolean;
  };
  /** Links of the store and of each zone. */
  readonly links: { readonly originBytesPerSecond: number | null; readonly zoneBytesPerSecond: number | null };
  /** Assumptions about unknown values, one sentence each. */
  readonly assumptions: readonly string[];
  /** Problems that the operator should check, one sentence each. */
  readonly warnings: readonly string[];
}

interface PlannedEnd {
  readonly image: string;
  readonly peer: string;
  readonly atSeconds: number;
  readonly imageBytes: number;
  readonly wantedBytes: number;
  readonly missingBytes: number;
  readonly endSeconds: number | null;
}

interface HostPlan extends Omit<HostNeed, 'host'> {
  readonly peer: string;
  readonly zone: string;
  readonly unshelves: number;

  /** The link of the host, or its configured limit if that is lower. */
  readonly upBytesPerSecond: number | null;
  readonly downBytesPerSecond: number | null;
  /** The rate at which the processors of the host can unshelve. */
  readonly cpuBytesPerSecond: number;
  readonly endSeconds: number | null;
}

interface PlanConditions {
  readonly links: PlanLinks;
  readonly assumptions: readonly string[];
  readonly options: PlanOptions;
}

/** CPU time counts as the limit if it makes a batch longer by more than this factor. */
const CPU_LIMIT_FACTOR = 1.1;

/** Makes the forecast. Pure. A large batch takes seconds, so a daemon should not call it. */
export function makePlan(input: PlanInput, conditions: PlanConditions): Plan {
  const { facts, unshelves } = input;
  const { links, options } = conditions;
  const needs = batchNeeds(input);
  const workload = planWorkload(input, links);
  const bound = boundOf(workload);
  const sizes = facts.images.map(({ imageBytes }) => imageBytes);
  const endMs = expectedEndsMs(workload, sizes, options);
  const lastMs = Math.max(0, ...endMs);
  const linksOnlyMs = Math.max(0, ...expectedEndsMs(workload, sizes, { ...options, cpuCosts: noCpuCosts }));
  const endOf = (host: number): number =>
    Math.max(0, ...unshelves.flatMap((one, i) => (one.host === host ? [endMs[i] ?? Infinity] : [])));
  return {
    atMs: facts.atMs,
    unshelves: unshelves.map(({ image, host, atMs }, i) => ({
      image: facts.images[image]?.image ?? '',
      peer: facts.members[host]?.peer ?? '',
      atSeconds: atMs / 1000,
      imageBytes: sizes[image] ?? 0,
      wantedBytes: needs.unshelves[i]?.wantedBytes ?? 0,
      missingBytes: needs.unshelves[i]?.missingBytes ?? 0,
      endSeconds: secondsOf(endMs[i] ?? Infinity),
    })),
    hosts: needs.hosts.map(({ host, ...bytes }) => ({
      peer: facts.members[host]?.peer ?? '',
      zone: facts.members[host]?.zone ?? '',
      unshelves: unshelves.filter((one) => one.host === host).length,
      ...bytes,
      upBytesPerSecond: finiteOrNull(links.hosts[host]?.upBytesPerSecond ?? Infinity),
      downBytesPerSecond: finiteOrNull(links.hosts[host]?.downBytesPerSecond ?? Infinity),
      cpuBytesPerSecond: cpuBytesPerSecond(options.cpuCosts.unshelve, facts.members[host]?.link?.cores),
      endSeconds: secondsOf(endOf(host)),
    })),
    images: bestHosts(facts),
    neededBytes: needs.neededBytes,
    storeBytes: needs.storeBytes,
    glanceBytes: needs.glanceBytes,
    bound: {
      seconds: secondsOf(bound.boundMs),
      by: needs.neededBytes === 0 ? 'nothing to download' : bindingPart(bound),
      parts: {
        originMs: finiteOrNull(bound.parts.originMs),
        nodeMs: finiteOrNull(bound.parts.nodeMs),
        swarmMs: finiteOrNull(bound.parts.swarmMs),
        holderMs: finiteOrNull(bound.parts.holderMs),
        zoneMs: finiteOrNull(bound.parts.zoneMs),
        arrivalMs: finiteOrNull(bound.parts.arrivalMs),
      },
    },
    expected: {
      seconds: secondsOf(lastMs),
      linksOnlySeconds: secondsOf(linksOnlyMs),
      isCpuLimited: lastMs > linksOnlyMs * CPU_LIMIT_FACTOR,
    },
    links: {
      originBytesPerSecond: finiteOrNull(links.originBytesPerSecond),
      zoneBytesPerSecond: finiteOrNull(links.zoneBytesPerSecond),
    },
    assumptions: conditions.assumptions,
    warnings: warningsOf(input),
  };
}

function warningsOf({ facts, unshelves }: PlanInput): readonly string[] {
  const wanted = new Set(unshelves.map(({ image }) => image));
  const seeders = facts.members.filter(({ role }) => role === 'seeder');
  return [
    ...facts.images.flatMap((image, i) =>
      image.kind === 'unmade' && wanted.has(i)
        ? [`${image.image} counts in full, as if no chunk were shared: ${image.why}.`]
        : [],
    ),
    ...(seeders.length === 0
      ? ['No seeder is connected. Chunks that no host has are read from Glance by the hosts, if they have an origin.']
      : []),
  ];
}

function secondsOf(ms: number): number | null {
  return ms < Infinity ? ms / 1000 : null;
}
