/** Inputs to the placement of replicas of shelved snapshots. Sizes are in bytes, as stored in a host's cache. */
import type { PackId, PeerId } from '@quarry/content';

export interface ReplicaHost {
  readonly peer: PeerId;
  readonly zone: string;
  /** Undefined while the host is awaiting approval. */
  readonly group: string | undefined;
  /** An opaque value that changes when the host rejoins the cluster, even if it was never seen to be away. */
  readonly session?: unknown;
}

export interface HostCapacity extends ReplicaHost {
  /** Maximum total size of the replicas on this host. */
  readonly capacityBytes: number;
  /** Maximum total size of the replicas plus their base image packs. */
  readonly capacityWithBasesBytes: number;
  /** See `PinAnswer.isVacating`. */
  readonly isVacating?: boolean;
  /** False for a host that disconnected recently and may return. Its replicas still count. */
  readonly isAvailable: boolean;
}

export interface Replica {
  readonly host: PeerId;
  readonly state: 'complete' | 'filling' | 'failed';
}

export interface Snapshot {
  /**
   * The seed for randomized placement. Only seeders know it, so hosts cannot predict which of them will be selected.
   * Signing the snapshot does not change it.
   */
  readonly secret: string;
  readonly project: string;
  /** The size of the chunks in the snapshot's own packs, which excludes borrowed ones. */
  readonly bytes: number;
  /** The size of each public pack that the snapshot uses. Replicas on the same host share these packs. */
  readonly basePacks: ReadonlyMap<PackId, number>;
  /** The total size of `basePacks`. */
  readonly baseBytes: number;
  readonly ageMs: number;
  /** Whether the snapshot is at most `pins.recentMs` old. Most older snapshots are never unshelved. */
  readonly isRecent: boolean;
  /** The host group in which the replicas belong. Undefined if it is unknown, in which case no replicas are added. */
  readonly group: string | undefined;
  /** The host that shelved the instance, if known. */
  readonly firstHost: string | undefined;
  /**
   * True if all replicas must be removed. That applies if the shelving host is unknown and their group is not allowed
   * to store the snapshot, if they are unproven and another host holds a proven one, or if the image is public.
   */
  readonly isMisplaced?: boolean;
  readonly replicas: readonly Replica[];
  /**
   * Whether the snapshot was offered recently. `unpinned` means that a source exists but holds no pin: either a host
   * that refused the pin, or a seeder that read the snapshot for replication.
   */
  readonly offer: 'none' | 'pinned' | 'unpinned';
  /**
   * Whether replicas can be added. False if the seeder does not have the image record, or if hosts that it has not seen
   * yet may hold a replica.
   */
  readonly mayAdd: boolean;
  /** The hosts that recently refused or lost this snapshot's pin. */
  readonly unable: ReadonlySet<string>;
}
