import { CodedError } from '@quarry/runtime';

export type GatewayErrorCode =
  /** Glance cannot be reached, or closed the connection before it answered. */
  | 'GATEWAY_GLANCE_UNREACHABLE'
  /** Glance or the client sent nothing for too long. */
  | 'GATEWAY_STALLED'
  /** The answer of Glance ended too early. */
  | 'GATEWAY_GLANCE_TRUNCATED'
  /** The answer from the address of Glance is not HTTP. */
  | 'GATEWAY_BAD_RESPONSE'
  /** The data does not have the hash or size that Glance reports. */
  | 'GATEWAY_CONTENT_MISMATCH'
  /** The client closed the connection. */
  | 'GATEWAY_CLIENT_GONE'
  /** The cutting of an upload stalled. The upload went on, but this host does not keep the image. */
  | 'GATEWAY_TEE_DROPPED'
  /** Glance refused an upload, or reports another image than the uploaded one. */
  | 'GATEWAY_UPLOAD_REJECTED'
  /** A snapshot was rejected, because Nova may have sent only the rest of its file. Repeat the action. */
  | 'GATEWAY_UPLOAD_PARTIAL'
  /** A temporary file of an upload cannot be created or written. */
  | 'GATEWAY_NO_SPOOL'
  /** The listen address or the URL of Glance cannot be used. */
  | 'GATEWAY_BAD_ADDRESS'
  /** The gateway was closed. */
  | 'GATEWAY_CLOSED';

/** All errors of the gateway. They never contain a token. */
export class GatewayError extends CodedError<GatewayErrorCode> {}

export function clientDisconnected(): GatewayError {
  return new GatewayError('GATEWAY_CLIENT_GONE', 'the client closed the connection');
}
