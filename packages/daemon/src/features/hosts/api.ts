/** What other programs see of this feature: control calls, and what they send and return. */
import { summaryPaths } from '@quarry/summaries';
import type { ListedHost } from '@quarry/summaries';
import type { KnownHost } from '../../cluster/host-list.ts';
import { query, work } from '../../control/control-call.ts';

const onlyLooks = { isRecorded: false };

export const listHosts = query<readonly ListedHost[]>(summaryPaths.hostList);
export const previewApproval = work<ApprovalPlan & { readonly digest: string }, ApprovalRequest>(
  '/v1/hosts/approve/preview',
  onlyLooks,
);
/** With the `digest` of a preview, it rejects if it would now do something else. */
export const approveHosts = work<ApprovalPlan, ApprovalRequest & { readonly digest?: string | undefined }>(
  '/v1/hosts/approve',
);
export const previewRemoval = work<readonly PlannedRemoval[], { readonly hosts: readonly string[] }>(
  '/v1/hosts/remove/preview',
  onlyLooks,
);
export const removeHost = work<Removal, { readonly host: string }>('/v1/hosts/remove');
/** A seeder repeats this call on the host that it removes, until the host has deleted its private images. */
export const leaveCluster = work<LeaveProgress>('/v1/hosts/leave', { isForMembers: true });

export interface ApprovalRequest {
  /** Names or peer ids. */
  readonly hosts: readonly string[];
  /** Whether to approve all hosts that wait. */
  readonly isAll?: boolean | undefined;
  /** Default: a host keeps its group, or gets that of its predecessor, or the default group. */
  readonly group?: string | undefined;
}

export interface Approval {
  readonly host: KnownHost;
  readonly group: string;
  /** The other certificates with this name. They end. */
  readonly replaces: readonly KnownHost[];
}

export interface ApprovalPlan {
  readonly approvals: readonly Approval[];
  /** The hosts that `isAll` leaves waiting. */
  readonly skipped: readonly { readonly host: KnownHost; readonly reason: string }[];
}

export interface PlannedRemoval {
  readonly host: KnownHost;
  /** Number of its lazy files for which this seeder keeps chunks. Their instances may lose their base images. */
  readonly lazyFiles: number;
}

/** `leftBytes`: the private data that a running download or a lazy file still uses. */
export type LeaveProgress =
  | { readonly state: 'deleting' }
  | { readonly state: 'refused'; readonly reason: string }
  | { readonly state: 'deleted'; readonly images: number; readonly bytes: number; readonly leftBytes: number };

export interface Removal {
  readonly host: KnownHost;
  /** What the host reports. Null: it was absent, or did not answer. */
  readonly deleted: Extract<LeaveProgress, { state: 'deleted' }> | null;
  /** The private images whose keys the host got, the latest first. Empty if it has deleted all. */
  readonly mayRemain: readonly { readonly image: string; readonly name: string }[];
  /** Whether that list may lack images: the host is a seeder, or a part of the audit log is missing. */
  readonly mayHaveMore: boolean;
}
