/**
 * Sources of images outside the cluster: a directory, Glance over HTTP, and the file store of Glance.
 * Retries and limits are separate wrappers around the port `Origin`.
 */
export { createDirectoryOrigin, createGlanceStoreOrigin } from './file-origins.ts';
export type { DirectoryOriginOptions, GlanceStoreOriginDeps } from './file-origins.ts';
export { createGlanceOrigin } from './glance-origin.ts';
export type { GlanceListing, GlanceOrigin, GlanceOriginDeps, GlanceOriginOptions } from './glance-origin.ts';
export type { GlancePresence } from './glance-presence.ts';
export { authorityFileOf, readCredentials, type KeystoneCredentials } from './keystone/keystone-credentials.ts';
export { createKeystoneTokens, type KeystoneTokens } from './keystone/keystone-tokens.ts';
export { originDefaults, OriginError, type OriginErrorCode } from './options.ts';
