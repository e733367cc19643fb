/**
 * Chooses the status to return for an upload that Glance rejected.
 *
 * Nova can send a file only once. It passes an open file to glanceclient, so a retry sends only the unread remainder.
 * Three kinds of response trigger a retry, and each has been observed to produce an empty or incomplete image. Glance
 * accepts that image with a 204, and Nova then deletes the original disk (glanceclient 4.1, keystoneauth1 5.0):
 * - 503: Nova retries up to [glance]num_retries times.
 * - 401: keystoneauth retries once if it can obtain a new token, as it can for a service token (`[service_user]
 *   send_service_user_token`).
 * - 3xx: keystoneauth follows the redirect with the same body.
 *
 * A connection reset has the same effect (see upload-permits.ts). Responses that do not trigger a retry are relayed
 * unchanged.
 *
 * How much of the body the gateway has read is irrelevant, because a client that does not wait for `100 Continue` sends
 * its entire file before it reads the response. Only a client that is still waiting can safely retry.
 */
export interface UploadProgress {
  /**
   * Whether the client might have started sending the body. False if it is still waiting for `100 Continue` or the
   * request has no body.
   */
  readonly hasBegun: boolean;
  /** Whether the request carries a renewable token, such as a service token. */
  readonly canRenewToken: boolean;
}

/**
 * Returns Glance's status, or 502 if that status would make the client retry with a file that it has already consumed.
 */
export function uploadResponseStatus(status: number, { hasBegun, canRenewToken }: UploadProgress): number {
  if (!hasBegun) return status;
  if (status === 503 || (status >= 300 && status < 400)) return 502;
  if (status === 401 && canRenewToken) return 502;
  return status;
}
