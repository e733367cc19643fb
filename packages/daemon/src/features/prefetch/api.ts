/** The public API of this feature: its control calls and their request and response types. */
import type { PinTask, PrefetchTargets } from '@quarry/pins';
import { work } from '../../control/control-call.ts';
import { counter } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_prefetches_total: counter('Prefetches whose caller waited for the result, by result: complete, incomplete.', {
    result: ['complete', 'incomplete'],
  }),
};

/** Resolves when all transfers have finished or, with `watch: false`, as soon as every host has responded. */
export const startPrefetch = work<PrefetchReport, PrefetchRequest & { watch?: boolean | undefined }>('/v1/prefetch');
/** Removes the pins of earlier prefetches. */
export const removePrefetch = work<RemovalReport, PrefetchRequest>('/v1/prefetch/remove');
/** Lists the `count` most requested images in the cluster. Read-only, and available only on a seeder. */
export const listPopular = work<PopularReport, { count: number }>('/v1/prefetch/popular', { isRecorded: false });

/** The images to prefetch, and the nodes that should hold them. */
export interface PrefetchRequest extends PrefetchTargets {
  readonly images: readonly string[];
  /**
   * The subset of `nodes` that was selected by count or zone rather than by name. Such a node receives a private image
   * only if it is in the image's host group.
   */
  readonly unnamed?: readonly string[] | undefined;
  /** Lifetime of the pins. An existing pin with a later expiry is not shortened. Default: `DEFAULT_LIFETIME_MS`. */
  readonly lifeMs?: number | undefined;
}

export const DEFAULT_LIFETIME_MS = 7 * 86_400_000;

/** One image on one node. */
export interface PrefetchedNode extends Pick<PinTask, 'state' | 'reason' | 'wantedBytes' | 'presentBytes'> {
  readonly image: string;
  readonly peer: string;
  readonly zone: string;
}

/** The fraction of an image that is present on the nodes, from 0 to 1. */
export interface Coverage {
  readonly image: string;
  /** The fraction of the image that the selected nodes report holding, overall and per zone. */
  readonly all: number;
  readonly zones: Readonly<Record<string, number>>;
  /** Number of other compute hosts in the cluster that hold the image's rarest chunk. Null if unknown. */
  readonly copies: number | null;
}

export interface PrefetchReport {
  /** `incomplete` means that some nodes refused, failed or did not respond. */
  readonly state: 'running' | 'complete' | 'incomplete';
  readonly nodes: readonly PrefetchedNode[];
  readonly coverage: readonly Coverage[];
  /** The images that an operator had purged by ID or project, and that this prefetch has brought back. */
  readonly restored?: readonly string[];
}

/** The peer IDs of the hosts that a removal has selected. */
export interface RemovalReport {
  readonly confirmed: readonly string[];
  readonly unconfirmed: readonly string[];
  readonly offline: readonly string[];
}

export interface PopularImage {
  readonly image: string;
  readonly name: string;
  readonly imageBytes: number;
  /** ID of the project that owns the image. Null if the origin does not report an owner. */
  readonly project: string | null;
  /** Requests per day across all hosts. */
  readonly perDay: number;
}

/** Each list is sorted by demand, highest first, and has at most the requested number of entries. */
export interface PopularImages {
  /** The public images to prefetch. */
  readonly selected: readonly PopularImage[];
  /** Public images that would have been selected if a seeder had signed them as public. */
  readonly unsigned: readonly PopularImage[];
  /** Private, shared and community images. Whether to prefetch them is left to the operator. */
  readonly ofProjects: readonly PopularImage[];
}

export interface PopularReport extends PopularImages {
  /** Peer IDs of the connected hosts that did not report their request counts. */
  readonly unreachable: readonly string[];
}
