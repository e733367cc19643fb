/**
 * Sources of images outside the cluster: a directory, and Glance over HTTP.
 * Retries and limits are separate wrappers around the port `Origin`.
 */
export { createDirectoryOrigin } from './directory-origin.ts';
export type { DirectoryOriginOptions } from './directory-origin.ts';
export { createGlanceOrigin } from './glance-origin.ts';
export type { GlanceListing, GlanceOrigin, GlanceOriginDeps, GlanceOriginOptions } from './glance-origin.ts';
export type { GlancePresence } from './glance-presence.ts';
export { caFileOf, readCredentials, type KeystoneCredentials } from './keystone/keystone-credentials.ts';
export { createKeystoneTokens, type KeystoneTokens } from './keystone/keystone-tokens.ts';
export { originDefaults, OriginError, type OriginErrorCode } from './options.ts';
