/** What other programs see of this feature: control calls, and what they send and return. */
import { summaryPaths } from '@quarry/console';
import type { Progress } from '../../common/call-types.ts';
import { query, work } from '../../control/control-call.ts';
import type { PrefetchTargets } from '../../images/choose-targets.ts';
import type { PlanTask } from '../../images/run-prefetch-plan.ts';
import { counter, gauge } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_prefetch_plans_total: counter('Prefetches that ended, by result: complete, incomplete, cancelled.', 'result'),
  quarry_prefetch_open_tasks: gauge('Image copies that running prefetches still wait for.'),
};

/** Resolves when the plan has ended, or with `watch: false` as soon as it is saved. */
export const startPrefetch = work<PrefetchReport, PrefetchRequest & { watch?: boolean | undefined }>('/v1/prefetch');
/** Latest first. */
export const listPrefetches = query<readonly PrefetchSummary[]>('/v1/prefetch/plans');
/** `rest` is the id of the plan. */
export const showPrefetch = query<PrefetchReport, { rest: string }>('/v1/prefetch/plan/*');
/** Like `showPrefetch`, but resolves when the plan has ended. */
export const watchPrefetch = work<PrefetchReport, { rest: string }>('/v1/prefetch/watch/*', {
  method: 'GET',
  role: 'view',
});
/** `rest` is the id of an image. The result is that of `Coverage.copies`. */
export const showCopies = query<number | null, { rest: string }>(`${summaryPaths.copies}/*`);
export const cancelPrefetch = work<PrefetchReport, { id: string }>('/v1/prefetch/cancel');
export const resumePrefetch = work<PrefetchReport, { id: string }>('/v1/prefetch/resume');

/** The images, and the nodes that should get them. */
export interface PrefetchRequest extends PrefetchTargets {
  readonly images: readonly string[];
}

/** One image on one node. */
export type PrefetchedNode = Omit<PlanTask, 'manifest'>;

/** Which part of an image is on the nodes, 0 to 1. */
export interface Coverage {
  readonly image: string;
  /** Part of the image that the nodes of the plan report to have: in total, and for each zone. */
  readonly all: number;
  readonly zones: Readonly<Record<string, number>>;
  /**
   * Number of other compute hosts in the cluster that have the rarest chunk of the image. Null if its chunks are
   * unknown. Only `showPrefetch` counts it.
   */
  readonly copies?: number | null;
}

export type PlanState = 'running' | 'complete' | 'incomplete' | 'cancelled';

export interface PrefetchReport {
  /** Used to show, cancel and resume the plan. */
  readonly id: string;
  /** Unix milliseconds. */
  readonly createdAtMs: number;
  /** `incomplete`: the plan ended, and some nodes lack some of their images. */
  readonly state: PlanState;
  readonly nodes: readonly PrefetchedNode[];
  readonly coverage: readonly Coverage[];
}

/** Progress of `startPrefetch` and `watchPrefetch`. */
export interface PrefetchProgress extends Progress {
  readonly prefetch: PrefetchReport;
}

/** A plan in a list, without its nodes. */
export interface PrefetchSummary {
  readonly id: string;
  readonly createdAtMs: number;
  readonly state: PlanState;
  readonly images: readonly string[];
  /** Number of images times nodes, and how many of them are complete. */
  readonly tasks: number;
  readonly complete: number;
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

/** Calculates the coverage from what the nodes report. Nodes that refused or failed count with what they have. */
export function coverageOf(nodes: readonly PrefetchedNode[]): readonly Coverage[] {
  const images = [...new Set(nodes.map(({ image }) => image))];
  const part = (of: readonly PrefetchedNode[]): number => {
    const wanted = of.reduce((sum, { wantedBytes }) => sum + wantedBytes, 0);
    const present = of.reduce((sum, { presentBytes }) => sum + presentBytes, 0);
    return wanted === 0 ? 1 : present / wanted;
  };
  return images.map((image) => {
    const of = nodes.filter((node) => node.image === image);
    const zones = [...new Set(of.map(({ zone }) => zone))].sort();
    return {
      image,
      all: part(of),
      zones: Object.fromEntries(zones.map((zone) => [zone, part(of.filter((node) => node.zone === zone))])),
    };
  });
}
