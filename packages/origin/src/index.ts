/** Reads images from sources outside the cluster: Glance or a directory. See ../README.md. */
export { createDirectoryOrigin } from './directory-origin.ts';
export type { DirectoryOriginOptions } from './directory-origin.ts';
export { createGlanceOrigin } from './glance-origin.ts';
export type { GlanceListing, GlanceOrigin, GlanceOriginDeps, GlanceOriginOptions } from './glance-origin.ts';
export type { GlancePresence } from './glance-presence.ts';
export { caFileOf, readCredentials, type KeystoneCredentials } from './keystone/keystone-credentials.ts';
export { createKeystoneTokens, type KeystoneTokens } from './keystone/keystone-tokens.ts';
export { originDefaults, OriginError, type OriginErrorCode } from './options.ts';
export { readRange, type GlanceAccess } from './read-range.ts';
export { resumable } from './resumable.ts';
export { statusError } from './status-error.ts';
