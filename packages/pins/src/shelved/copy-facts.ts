/** The input of the decision about the copies of shelved snapshots. Sizes are bytes in a host's cache. */
import type { PeerId } from '@quarry/content';

export interface CopyHost {
  readonly peer: PeerId;
  readonly zone: string;
  /** Undefined: the host waits for approval. */
  readonly group: string | undefined;
}

export interface HostRoom extends CopyHost {
  /** The size that all its copies may have together. 0: the host is being drained. */
  readonly roomBytes: number;
  /** False for a host that has left a short time ago, and may come back. Its copies still count. */
  readonly isAvailable: boolean;
}

export interface Copy {
  readonly host: PeerId;
  readonly state: 'complete' | 'filling' | 'failed';
}

export interface Snapshot {
  /** Only the readers of the snapshot know it, so no other host can predict the choice of hosts. */
  readonly secret: string;
  readonly project: string;
  readonly bytes: number;
  readonly ageMs: number;
  /** The group in which the copies belong. Undefined: unknown, so no host gets a new copy. */
  readonly group: string | undefined;
  /** The host that has shelved it, if that is known. */
  readonly firstHost: string | undefined;
  readonly copies: readonly Copy[];
  /** Whether a host has offered it a short time ago. `unpinned`: that host has refused the pin, but can send it. */
  readonly offer: 'none' | 'pinned' | 'unpinned';
  /** False if the seeder lacks its record, or if hosts with a copy may exist that the seeder has not seen yet. */
  readonly mayAdd: boolean;
  /** The hosts that have refused or lost its pin a short time ago. */
  readonly unable: ReadonlySet<string>;
}
