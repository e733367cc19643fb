/** What other programs see of this feature: control calls, and what they send and return. */
import { summaryPaths } from '@quarry/summaries';
import type { PinTask, PrefetchTargets } from '@quarry/pins';
import { query, work } from '../../control/control-call.ts';
import { counter } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_prefetches_total: counter('Prefetches that were awaited, by result: complete, incomplete.', 'result'),
};

/** Resolves when the copies have ended, or with `watch: false` as soon as each host has answered. */
export const startPrefetch = work<PrefetchReport, PrefetchRequest & { watch?: boolean | undefined }>('/v1/prefetch');
/** Ends the pins of earlier prefetches. Resolves to the peer ids of the hosts that have not confirmed that. */
export const removePrefetch = work<{ readonly unconfirmed: readonly string[] }, PrefetchRequest>('/v1/prefetch/remove');
/** Only on a seeder: the `count` images that the whole cluster has requested most. It changes nothing. */
export const listPopular = work<PopularReport, { count: number }>('/v1/prefetch/popular', { isRecorded: false });
/** `rest` is the id of an image. The result is that of `Coverage.copies`. */
export const showReplicas = query<number | null, { rest: string }>(`${summaryPaths.copies}/*`);

/** The images, and the nodes that should keep them. */
export interface PrefetchRequest extends PrefetchTargets {
  readonly images: readonly string[];
  /** The `nodes` that a number or a zone has selected. They get a private image only in its own group. */
  readonly unnamed?: readonly string[] | undefined;
  /** Time until the pins end. A pin that ends later keeps its end. Default: `DEFAULT_LIFE_MS`. */
  readonly lifeMs?: number | undefined;
}

export const DEFAULT_LIFE_MS = 7 * 86_400_000;

/** One image on one node. */
export interface PrefetchedNode extends Pick<PinTask, 'state' | 'reason' | 'wantedBytes' | 'presentBytes'> {
  readonly image: string;
  readonly peer: string;
  readonly zone: string;
}

/** Which part of an image is on the nodes, 0 to 1. */
export interface Coverage {
  readonly image: string;
  /** Part of the image that the chosen nodes report to have: in total, and for each zone. */
  readonly all: number;
  readonly zones: Readonly<Record<string, number>>;
  /** Number of other compute hosts in the cluster that have the rarest chunk of the image. Null: unknown. */
  readonly copies: number | null;
}

export interface PrefetchReport {
  /** `incomplete`: some nodes have refused, failed or not answered. */
  readonly state: 'running' | 'complete' | 'incomplete';
  readonly nodes: readonly PrefetchedNode[];
  readonly coverage: readonly Coverage[];
}

export interface PopularImage {
  readonly image: string;
  readonly name: string;
  readonly imageBytes: number;
  /** Id of the project that owns the image. Null: the origin states none. */
  readonly project: string | null;
  /** Requests per day on all hosts. */
  readonly perDay: number;
}

/** Each list begins with the most requested image, and has at most the requested number of entries. */
export interface PopularImages {
  /** The public images to prefetch. */
  readonly taken: readonly PopularImage[];
  /** Public images that would be taken if a seeder had signed them as public. */
  readonly unsigned: readonly PopularImage[];
  /** Private, shared and community images. The operator decides about them. */
  readonly ofProjects: readonly PopularImage[];
}

export interface PopularReport extends PopularImages {
  /** Peer ids of the connected hosts that did not report their requests. */
  readonly unreachable: readonly string[];
}
