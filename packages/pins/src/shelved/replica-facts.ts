/** The input of the decision about the copies of shelved snapshots. Sizes are bytes in a host's cache. */
import type { PackId, PeerId } from '@quarry/content';

export interface ReplicaHost {
  readonly peer: PeerId;
  readonly zone: string;
  /** Undefined: the host waits for approval. */
  readonly group: string | undefined;
}

export interface HostCapacity extends ReplicaHost {
  /** The size that all its copies may have together. */
  readonly capacityBytes: number;
  /** The size that its copies may have together with their base packs. */
  readonly capacityWithBasesBytes: number;
  /** See `PinAnswer.isVacating`. */
  readonly isVacating?: boolean;
  /** False for a host that has left a short time ago, and may come back. Its copies still count. */
  readonly isAvailable: boolean;
}

export interface Replica {
  readonly host: PeerId;
  readonly state: 'complete' | 'filling' | 'failed';
}

export interface Snapshot {
  /** Only seeders know it, so no host can predict the choice of hosts. Signing the snapshot does not change it. */
  readonly secret: string;
  readonly project: string;
  /** The size of its private chunks. */
  readonly bytes: number;
  /** The size of each public pack that it uses. The copies on one host share these. */
  readonly basePacks: ReadonlyMap<PackId, number>;
  /** The sum of these sizes. */
  readonly baseBytes: number;
  readonly ageMs: number;
  /** Most snapshots that are no longer recent never return. */
  readonly isRecent: boolean;
  /** The group in which the copies belong. Undefined: unknown, so no host gets a new copy. */
  readonly group: string | undefined;
  /** The host that has shelved it, if that is known. */
  readonly firstHost: string | undefined;
  /**
   * True if all its copies must end. They have begun at the store, and the cluster has got a second group since.
   * Or they have an outdated manifest, and another host has the present one.
   */
  readonly isMisplaced?: boolean;
  readonly copies: readonly Replica[];
  /**
   * Whether it was offered a short time ago. `unpinned`: its sender has no pin. That is a host that has refused the pin,
   * or a seeder that has read the snapshot for a copy.
   */
  readonly offer: 'none' | 'pinned' | 'unpinned';
  /** False if the seeder lacks its record, or if hosts with a copy may exist that the seeder has not seen yet. */
  readonly mayAdd: boolean;
  /** The hosts that have refused or lost its pin a short time ago. */
  readonly unable: ReadonlySet<string>;
}
