import { CodedError } from '@quarry/runtime';

export type ControlErrorCode =
  /** No daemon listens on the socket. */
  | 'CONTROL_NO_DAEMON'
  /** This user may not open the socket, or a page of another site sent the request. */
  | 'CONTROL_FORBIDDEN'
  /** The path of the socket is in use, or longer than 107 bytes. */
  | 'CONTROL_BAD_SOCKET'
  /** The daemon stopped during an answer. */
  | 'CONTROL_LOST'
  /** The control interface does not understand the request. */
  | 'CONTROL_BAD_REQUEST'
  /** The control interface has no such path. */
  | 'CONTROL_NO_ROUTE'
  /** The request is too large. */
  | 'CONTROL_TOO_LARGE'
  /** The console got no valid token, or a host got a command from a node. */
  | 'CONTROL_UNAUTHORIZED'
  /** The token of the console may read, but not change anything. */
  | 'CONTROL_ROLE_FORBIDDEN'
  /** The audit log could not be written, so the change was not made. */
  | 'CONTROL_AUDIT_FAILED'
  /** The daemon reported an error. `details.codes` has its codes, the outermost first. */
  | 'CONTROL_REMOTE';

export class ControlError extends CodedError<ControlErrorCode> {}
