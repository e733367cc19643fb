/**
 * gateway: Glance's image API for Nova on this host. Requests are passed on to Glance. Downloads come from
 * the node, uploads are cached as they pass, and images deleted in Glance are forgotten. Uses only ports.
 *   create-gateway      routes each request. `forward.ts` passes it on, `exchange.ts` has what handlers receive
 *   create-server       the HTTP server, and its timeouts
 *   read/               answers downloads. Start at `serve-file.ts`
 *   ranges/             the HTTP handler for a file with ranges. Start at `serve-ranges.ts`
 *   upload/             handles uploads. Start at `upload-handler.ts`
 *   glance/             the HTTP client for Glance, and the metadata of an image
 *   tee                 gives one stream to two readers, so that an upload can run ahead of its cutting
 *   backlog, spool      the data that is not cut yet, and its temporary files
 *   shown-records       the records that Nova has read, so that uploads and deletions need no request of their own
 *   token-expiry        sends a request to Glance before the token of a long transfer expires
 */
export { createGateway, type Gateway, type GatewayOptions, type ListenAt } from './create-gateway.ts';
export type { GatewayDeps } from './exchange.ts';
export { GatewayError, type GatewayErrorCode } from './gateway-error.ts';
export { createUpstream } from './glance/upstream.ts';
export type { Upstream, UpstreamOptions } from './glance/upstream.ts';
export type { UpstreamAnswer, UpstreamRequest } from './glance/upstream-messages.ts';
export { gatewayDefaults, type GatewayTuning } from './options.ts';
export { openSpool, type Spool, type SpoolFile, type SpoolOptions } from './spool.ts';
export type * from './ports.ts';
export { findAllowedImage } from './glance/image-metadata.ts';
