import { CodedError } from '@quarry/runtime';

export type GatewayErrorCode =
  /** Glance is unreachable, or closed the connection before responding. */
  | 'GATEWAY_GLANCE_UNREACHABLE'
  /** Glance is rate-limiting the caller's token, so Quarry skipped a request that Nova does not need. */
  | 'GATEWAY_THROTTLED'
  /** Timed out waiting for data from Glance or from the client. */
  | 'GATEWAY_STALLED'
  /** Glance's response was truncated. */
  | 'GATEWAY_GLANCE_TRUNCATED'
  /** The server at Glance's address sent an invalid response, such as one that is not HTTP. */
  | 'GATEWAY_BAD_RESPONSE'
  /** The data does not match the hash or size that Glance reports. */
  | 'GATEWAY_CONTENT_MISMATCH'
  /** The client closed the connection. */
  | 'GATEWAY_CLIENT_GONE'
  /** The cache could not keep up with an upload. The upload continued, but this host does not cache the image. */
  | 'GATEWAY_TEE_DROPPED'
  /** Glance rejected an upload, or reports an image that does not match the uploaded data. */
  | 'GATEWAY_UPLOAD_REJECTED'
  /**
   * A snapshot upload was rejected because Nova might have sent only the remainder of its file. Retry the Nova action.
   */
  | 'GATEWAY_UPLOAD_PARTIAL'
  /** A temporary file for an upload cannot be created or written. */
  | 'GATEWAY_NO_SPOOL'
  /** The listen address or the Glance URL is unusable. */
  | 'GATEWAY_BAD_ADDRESS'
  /** The gateway has been shut down. */
  | 'GATEWAY_CLOSED';

/** The error type for all gateway failures. Gateway errors never contain a token. */
export class GatewayError extends CodedError<GatewayErrorCode> {}

export function clientDisconnected(): GatewayError {
  return new GatewayError('GATEWAY_CLIENT_GONE', 'the client closed the connection');
}
