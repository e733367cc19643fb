/** The public API of this feature: its control calls and their request and response types. */
import { summaryPaths } from '@quarry/summaries';
import type { ListedHost } from '@quarry/summaries';
import type { KnownHost } from '../../cluster/host-list.ts';
import { query, work } from '../../control/control-call.ts';

const readOnly = { isRecorded: false };

export const listHosts = query<readonly ListedHost[]>(summaryPaths.hostList);
export const previewApproval = work<ApprovalPlan & { readonly digest: string }, ApprovalRequest>(
  '/v1/hosts/approve/preview',
  readOnly,
);
/** If `digest` from a preview is given, the call rejects when the plan has changed since that preview. */
export const approveHosts = work<ApprovalPlan, ApprovalRequest & { readonly digest?: string | undefined }>(
  '/v1/hosts/approve',
);
export const previewRemoval = work<readonly PlannedRemoval[], { readonly hosts: readonly string[] }>(
  '/v1/hosts/remove/preview',
  readOnly,
);
export const removeHost = work<Removal, { readonly host: string }>('/v1/hosts/remove');
/**
 * Asks a host that is being removed to delete its private images. The seeder repeats the call until the deletion has
 * finished.
 */
export const leaveCluster = work<LeaveProgress>('/v1/hosts/leave', { isForMembers: true });

export interface ApprovalRequest {
  /** Host names or peer IDs. */
  readonly hosts: readonly string[];
  /** Whether to approve all hosts that are awaiting approval. */
  readonly isAll?: boolean | undefined;
  /**
   * If omitted, a host keeps its current group. A host without one inherits the group of the same-named host that it
   * replaces, or joins the default group.
   */
  readonly group?: string | undefined;
}

export interface Approval {
  readonly host: KnownHost;
  readonly group: string;
  /** Other certificates with the same host name, which the approval revokes. */
  readonly replaces: readonly KnownHost[];
}

export interface ApprovalPlan {
  readonly approvals: readonly Approval[];
  /** The hosts that remain unapproved despite `isAll`, each with the reason. */
  readonly skipped: readonly { readonly host: KnownHost; readonly reason: string }[];
}

export interface PlannedRemoval {
  readonly host: KnownHost;
  /**
   * Number of the host's lazy files for which this seeder retains chunks. The instances that use them could lose their
   * base images.
   */
  readonly lazyFiles: number;
}

/** `leftBytes` is the private data that is still in use by an active download or a lazy file. */
export type LeaveProgress =
  | { readonly state: 'deleting' }
  | { readonly state: 'refused'; readonly reason: string }
  | { readonly state: 'deleted'; readonly images: number; readonly bytes: number; readonly leftBytes: number };

export interface Removal {
  readonly host: KnownHost;
  /** The deletion result reported by the host. Null if the host was offline or did not respond. */
  readonly deleted: Extract<LeaveProgress, { state: 'deleted' }> | null;
  /** The private images whose keys the host received, most recent first. Empty if the host deleted all of them. */
  readonly mayRemain: readonly { readonly image: string; readonly name: string }[];
  /** Whether `mayRemain` could be incomplete, because the host is a seeder or part of the audit log is missing. */
  readonly mayHaveMore: boolean;
}
