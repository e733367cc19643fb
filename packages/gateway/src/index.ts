/** The caching Glance API proxy that Nova uses on each compute host. See ../README.md. */
export { createGateway, type Gateway, type GatewayOptions, type ListenAt } from './create-gateway.ts';
export type { GatewayDeps } from './exchange.ts';
export { GatewayError, type GatewayErrorCode } from './gateway-error.ts';
export { createUpstream } from './glance/upstream.ts';
export type { Upstream, UpstreamOptions } from './glance/upstream.ts';
export type { UpstreamResponse, UpstreamRequest } from './glance/upstream-messages.ts';
export { gatewayDefaults, type GatewayTuning } from './options.ts';
export { openSpool, type Spool, type SpoolFile, type SpoolOptions } from './spool.ts';
export type * from './ports.ts';
export { findAllowedImage, mayDownload } from './glance/image-metadata.ts';
export { createThrottle } from './glance/throttle.ts';
export type { Uploader } from './ports.ts';
