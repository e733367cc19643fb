import { subjectOf } from '@quarry/tracker';
import type { ClusterSetting, HostEntry } from '@quarry/tracker';

interface Approved extends Pick<ClusterSetting, 'issuedAtMs'> {
  readonly name: string;
  readonly group: string;
}

/** The host entries, approvals and removals that seeders have signed, indexed by peer ID. */
export interface HostTable {
  readonly entries: ReadonlyMap<string, HostEntry & Pick<ClusterSetting, 'issuedAtMs'>>;
  readonly approvals: ReadonlyMap<string, Approved>;
  readonly removed: ReadonlySet<string>;
  readonly settings: () => readonly ClusterSetting[];
  /** Stores a setting. The caller must have verified it, and checked that it is newer than the one that it replaces. */
  keep(setting: ClusterSetting): void;
}

export function createHostTable(): HostTable {
  const settings = new Map<string, ClusterSetting>();
  const entries = new Map<string, HostEntry & Pick<ClusterSetting, 'issuedAtMs'>>();
  const approvals = new Map<string, Approved>();
  const removed = new Set<string>();
  return {
    entries,
    approvals,
    removed,
    settings: () => [...settings.values()],
    keep(setting) {
      const { change, issuedAtMs } = setting;
      settings.set(subjectOf(setting), setting);
      if (change.kind === 'host') entries.set(change.peer, { ...change, issuedAtMs });
      if (change.kind === 'approval') approvals.set(change.peer, { ...change, issuedAtMs });
      if (change.kind === 'removal') removed.add(change.peer);
    },
  };
}
