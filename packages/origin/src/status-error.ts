import { OriginError, type OriginErrorCode } from './options.ts';

export interface ResponseHead {
  readonly status: number;
  /** Returns a header's value. `name` must be lowercase. */
  header(name: string): string | undefined;
}

/** HTTP status codes that the origins check for. */
export const httpStatus = {
  ok: 200,
  created: 201,
  noContent: 204,
  partialContent: 206,
  badRequest: 400,
  unauthorized: 401,
  forbidden: 403,
  notFound: 404,
  rangeNotSatisfiable: 416,
} as const;

/** Maps an unsuccessful HTTP status to an error. `what` describes the requested object for the message. */
export function statusError(head: ResponseHead, what: string, about: Readonly<Record<string, unknown>>): OriginError {
  const { status } = head;
  const requestId = head.header('x-openstack-request-id');
  const details = { ...about, status, ...(requestId !== undefined && { requestId }) };
  const error = (code: OriginErrorCode, problem: string, canRetry = false): OriginError =>
    new OriginError(code, `${what}: ${problem} (HTTP ${status})`, { details, canRetry });
  switch (status) {
    case httpStatus.noContent:
      return error('ORIGIN_NO_DATA', 'the image has no data. Check that its upload finished');
    case httpStatus.unauthorized:
      return error('ORIGIN_UNAUTHORIZED', 'the token is missing, invalid or expired. Renew it');
    case 403:
      return error('ORIGIN_FORBIDDEN', "access denied. Check the token's role, and whether the image is deactivated");
    case 404:
      return error('ORIGIN_NOT_FOUND', 'not found, or not visible with this token');
    case 410:
      return error('ORIGIN_GONE', 'it has been deleted');
    case httpStatus.rangeNotSatisfiable:
      return error('ORIGIN_CHANGED', 'the image shrank while Quarry was reading it');
    default:
      if (status === 408 || status === 429 || status >= 500)
        return error('ORIGIN_UNAVAILABLE', 'the server is temporarily unavailable. Check its log', true);
      if (status >= 300 && status < 400)
        return error(
          'ORIGIN_BAD_RESPONSE',
          'the server redirects to another URL. Quarry does not send tokens to redirect targets, so configure the new URL',
        );
      return error('ORIGIN_BAD_RESPONSE', 'unexpected response');
  }
}
