/**
 * gateway: Glance's image API for Nova on this host. Requests are passed on to Glance. Downloads are served from
 * chunks, uploads are stored as they pass, and images deleted in Glance are forgotten. Uses only ports.
 * - create-gateway.ts routes each request; forward.ts passes it on.
 * - read/ answers downloads. Start at serve-file.ts.
 * - upload/ handles uploads. Start at take-upload.ts.
 * - glance/ is the HTTP client for Glance.
 */
export { createGateway, type Gateway, type GatewayOptions, type ListenAt } from './create-gateway.ts';
export type { GatewayDeps } from './exchange.ts';
export { GatewayError, type GatewayErrorCode } from './gateway-error.ts';
export { findAllowedImage } from './glance/image-record.ts';
export { createUpstream } from './glance/upstream.ts';
export type { Upstream, UpstreamAnswer, UpstreamOptions, UpstreamRequest } from './glance/upstream.ts';
export { gatewayDefaults, type GatewayNumbers } from './options.ts';
export { openSpool, type Spool, type SpoolFile, type SpoolOptions } from './spool.ts';
export { openUploadMarks, type UploadMarksOptions } from './upload/repeated-uploads.ts';
export type * from './ports.ts';
