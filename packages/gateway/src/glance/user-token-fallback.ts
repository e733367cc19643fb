import { endToEndHeaders, findHeader } from '../headers.ts';
import type { Upstream } from './upstream.ts';
import type { UpstreamRequest, UpstreamResponse } from './upstream-messages.ts';

/**
 * Wraps an upstream so that a request that receives a 401 is repeated without its service token. Glance rejects an
 * expired service token even if the user token is still valid. Use it only for requests without a body that continue
 * an operation that Glance has already authorized.
 */
export function withUserTokenFallback(upstream: Upstream): Upstream {
  async function send<Request extends Pick<UpstreamRequest, 'rawHeaders'>>(
    request: Request,
    sendOnce: (request: Request) => Promise<UpstreamResponse>,
  ): Promise<UpstreamResponse> {
    const { rawHeaders } = request;
    const answer = await sendOnce(request);
    if (answer.status !== 401 || findHeader(rawHeaders, 'x-service-token') === undefined) return answer;
    upstream.discardResponse(answer);
    return await sendOnce({ ...request, rawHeaders: endToEndHeaders(rawHeaders, ['x-service-token']) });
  }
  return {
    ...upstream,
    request: (request) => send(request, (attempt) => upstream.request(attempt)),
    get: (request) => send(request, (attempt) => upstream.get(attempt)),
  };
}
