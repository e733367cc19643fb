/** Identifies the caller for access control and the audit log. */
export type Caller =
  /** A caller on the Unix socket, which only its owner can open. `claimedUser` is not verified. */
  | { readonly via: 'socket'; readonly ownerUid: number; readonly claimedUser: string | undefined }
  /** A web console user, with the name and role from their token. */
  | { readonly via: 'console'; readonly name: string; readonly role: 'public' | 'read' | 'control' }
  /** Another node, with its verified peer ID. `for` is the original caller, as claimed by that node. */
  | { readonly via: 'swarm'; readonly peer: string; readonly for?: string };

/**
 * One line of the audit log. Each change produces two lines: the request, written before the change is made, and the
 * result. A refused attempt produces only the result line, as does an event (`join`, `approve`, `remove` or `key`).
 */
export interface AuditEntry {
  /** ISO 8601 timestamp in UTC, from this host's clock. */
  readonly at: string;
  /** An increasing sequence number, shared by both lines of a change. */
  readonly change: number;
  readonly phase: 'asked' | 'done' | 'failed';
  /** `limits`, `ban`, `purge`, ... */
  readonly action: string;
  readonly who: Caller;
  /** The request with secrets removed, truncated if it is long. */
  readonly what: unknown;
  /** The changed value before and after the change, where applicable. */
  readonly before?: unknown;
  readonly after?: unknown;
  readonly error?: { readonly code: string; readonly message: string };
}
