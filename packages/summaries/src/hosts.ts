/** An entry in the host list. There is one entry per certificate. */
export interface ListedHost {
  readonly peer: string;
  readonly name: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  /**
   * `waiting` means that the host joined with a token. No private image is pinned on it until an operator approves it.
   */
  readonly state: 'waiting' | 'approved' | 'banned' | 'removed';
  /** The group from the host's most recent approval, or null if it has never been approved. */
  readonly group: string | null;
  readonly hasClusterKey: boolean;
  /** The IP address from which the host joined, or empty if unknown. */
  readonly address: string;
  /** Empty if the host has never connected. */
  readonly version: string;
  readonly isConnected: boolean;
  /** Null if this seeder has never seen the host. */
  readonly lastContactMs: number | null;
  /** Bytes that the host has pinned on behalf of other hosts. Null if it is offline or does not respond. */
  readonly keptBytes: number | null;
}

export interface ClusterSummary {
  /** The responding daemon's peer ID. */
  readonly self: string;
  /** The tracker's peer ID, or null while the daemon is looking for a tracker. */
  readonly tracker: string | null;
  /** All cluster members, including this daemon. */
  readonly members: readonly MemberSummary[];
}

/** The state of a host as set by an operator. */
export type OperatorState = 'ok' | 'draining' | 'paused';

/** A cluster member, as seen by the responding daemon. */
export interface MemberSummary {
  readonly peer: string;
  /** The host's name or address, or empty if unknown. */
  readonly host: string;
  readonly zone: string;
  readonly role: 'node' | 'seeder';
  /** `silent` means offline. `passthrough` means that the host only forwards Nova's requests to Glance. */
  readonly state: OperatorState | 'banned' | 'silent' | 'passthrough';
  /** Why the member is banned. */
  readonly reason?: string;
  /** The statistics that the member reported, or null if there are none. */
  readonly stats: MemberStats | null;
}

export interface MemberStats {
  readonly state: OperatorState;
  readonly version: string;
  readonly atMs: number;
  /** The uncompressed size of the cached chunks, and the cache size limit. */
  readonly presentBytes: number;
  readonly maxBytes: number;
  readonly sentBytesPerSecond: number;
  readonly receivedBytesPerSecond: number;
  /** The rate of reads from Glance for this member. */
  readonly originBytesPerSecond: number;
  /** Number of running downloads. */
  readonly fetches: number;
  readonly rssBytes: number;
}
