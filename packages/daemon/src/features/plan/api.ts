/**
 * What other programs see of this feature: control calls, and what they send and return.
 *
 * The daemon only reports facts. The command line makes the forecast, so that a busy seeder has nothing to compute.
 */
import type { Limits } from '@quarry/summaries';
import type { Role } from '@quarry/tracker';
import { work } from '../../control/control-call.ts';
import { counter, gauge } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_rehearsals_total: counter('Rehearsals that ended, by result: complete, incomplete, cancelled.', 'result'),
  quarry_rehearsal_seconds: gauge('Duration of the last complete rehearsal.'),
  quarry_rehearsal_last_success_time_seconds: gauge('End of the last complete rehearsal, in Unix seconds.'),
};

/** Resolves when the hosts have removed the data again. The rehearsal is cancelled if the client goes away. */
export const startRehearsal = work<Rehearsed, { unshelves: readonly RehearsedUnshelve[]; deadlineMs: number }>(
  '/v1/rehearse',
);
/** Resolves when the rehearsal has ended. */
export const cancelRehearsal = work<{ readonly wasRunning: boolean }>('/v1/rehearse/cancel');

export interface RehearsedUnshelve {
  readonly image: string;
  readonly peer: string;
  /** Milliseconds after the start. */
  readonly atMs: number;
  /** False if a number or a zone has selected the host. It then gets a private image only in its own group. */
  readonly isNamed?: boolean;
}

export interface Rehearsed {
  /** `incomplete`: a download has failed or was refused, or a host has not confirmed the removal. */
  readonly state: 'complete' | 'incomplete' | 'cancelled';
  /** Time until the last download was complete. Null unless all are. */
  readonly seconds: number | null;
  /** In the order of the request. */
  readonly downloads: readonly DownloadResult[];
  /** Uncompressed bytes that each host has received meanwhile: from other nodes, and from seeders. */
  readonly received: readonly { readonly peer: string; readonly peerBytes: number; readonly storeBytes: number }[];
  /** Peer ids of the hosts that did not confirm the removal. They remove the data by themselves. */
  readonly unconfirmed: readonly string[];
}

export interface DownloadResult {
  readonly image: string;
  readonly peer: string;
  /** `late`: the deadline has passed. */
  readonly state: 'complete' | 'failed' | 'refused' | 'unreachable' | 'cancelled' | 'late';
  /** The main reason for the time or for the failure, as in `quarry explain`. */
  readonly reason: string | undefined;
  /** Seconds after the start of the rehearsal. Null: the download is not complete. */
  readonly endSeconds: number | null;
}

/** What the daemon knows of these images and of the cluster. */
export const gatherFacts = work<PlanFacts, { images: readonly string[] }>('/v1/plan', { role: 'read' });

export interface PlanFacts {
  /** Unix milliseconds. */
  readonly atMs: number;
  /** Peer id of the daemon that answers. */
  readonly self: string;
  /** Limits on the origin are those of the cluster, the others those of this daemon. */
  readonly limits: Limits;
  /** All nodes, including this daemon. */
  readonly members: readonly PlanMember[];
  /** The packs of all images, each once. `PackRuns.pack` is an index in this list. */
  readonly packs: readonly PlanPack[];
  /** One entry per requested image. */
  readonly images: readonly PlanImage[];
  /** Bytes on the link per byte of image, 0 to 1. Below 1 if this host has compressed what it sent. */
  readonly wireRatio: number;
}

export interface PlanMember {
  readonly peer: string;
  readonly zone: string;
  /** Name of the host. Undefined or empty: unknown. */
  readonly host?: string | undefined;
  readonly role: Role;
  readonly addresses: readonly string[];
  /** Speed of the link as the node reports it. Null: it refused, for example because it does not trust this daemon. */
  readonly link: MemberLink | null;
  /** Chunks that the node has. Of another node only those in whole segments are known. */
  readonly holds: readonly PackRuns[];
}

/** What limits the speed of a node. Rates are in bytes per second. */
export interface MemberLink {
  /** Configured speed, or the one that the system reports. Null: unknown. */
  readonly linkBytesPerSecond: number | null;
  /** Limits on sending and receiving. Null: none. */
  readonly uploadBytesPerSecond: number | null;
  readonly downloadBytesPerSecond: number | null;
  /** Number of cores that the daemon may use. An older version does not report it. */
  readonly cores?: number | undefined;
}

/** Some chunks of a pack. */
export interface PackRuns {
  readonly pack: number;
  /** First chunk and length of each run, in ascending order. */
  readonly runs: readonly number[];
}

export interface PlanPack {
  readonly chunkCount: number;
  /** Size of each chunk. Null: all have 64 KiB, except the last one with `lastBytes`. */
  readonly lengths: readonly number[] | null;
  readonly lastBytes: number;
}

export type PlanImage =
  | {
      readonly image: string;
      readonly kind: 'known';
      readonly imageBytes: number;
      readonly domain: string;
      /** Chunks of the image, without zeros. */
      readonly chunks: readonly PackRuns[];
    }
  /** Only Glance knows the image. It counts as if no node had any of it. */
  | { readonly image: string; readonly kind: 'unmade'; readonly imageBytes: number; readonly why: string };
