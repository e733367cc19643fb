/** The current session, and the operator's settings on the daemon that serves this request. */
export interface SessionSummary {
  /** The name of the user in the console or on the Unix socket. */
  readonly caller: string;
  /** Whether the caller is allowed to make changes. */
  readonly mayControl: boolean;
  /** The responding daemon's peer ID. */
  readonly self: string;
  /** The responding daemon's host name. */
  readonly host: string;
  readonly role: 'node' | 'seeder';
  readonly zone: string;
  readonly version: string;
  readonly startedAtMs: number;
  /** Whether reads from Glance are paused. */
  readonly isPaused: boolean;
  readonly limits: Limits;
}

/** Limits in bytes per second, or in concurrent reads. Null means unlimited. */
export interface Limits {
  /** Limits on the traffic that this node sends to and receives from other nodes. */
  readonly uploadBytesPerSecond: number | null;
  readonly downloadBytesPerSecond: number | null;
  /** Cluster-wide limits on reads from the origin, as known to this node. */
  readonly originBytesPerSecond: number | null;
  readonly originReads: number | null;
}
