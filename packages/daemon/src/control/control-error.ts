import { CodedError } from '@quarry/runtime';

export type ControlErrorCode =
  /** No daemon is listening on the socket. */
  | 'CONTROL_NO_DAEMON'
  /** This user is not allowed to open the socket, or the request came from a page on another site. */
  | 'CONTROL_FORBIDDEN'
  /** The socket path is in use or is longer than 107 bytes. */
  | 'CONTROL_BAD_SOCKET'
  /** The daemon stopped before completing its response. */
  | 'CONTROL_LOST'
  /** The request is malformed. */
  | 'CONTROL_BAD_REQUEST'
  /** No control route matches the path. */
  | 'CONTROL_NO_ROUTE'
  /** The request is too large. */
  | 'CONTROL_TOO_LARGE'
  /** A console request had no valid token, or a remote command came from a node rather than a seeder. */
  | 'CONTROL_UNAUTHORIZED'
  /** The console token is read-only, and the request would make a change. */
  | 'CONTROL_ROLE_FORBIDDEN'
  /** The audit log could not be written, so the change was not applied. */
  | 'CONTROL_AUDIT_FAILED'
  /** The daemon reported an error. `details.codes` lists its codes, outermost first. */
  | 'CONTROL_REMOTE';

export class ControlError extends CodedError<ControlErrorCode> {}
