import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);

/**
 * Quarry's version. A bundle records it in its own package.json. When running from source, it comes from the root
 * package.json, because workspace packages have no version.
 */
export const version: string =
  (require('../package.json') as { version?: string }).version ??
  (require('../../../package.json') as { version: string }).version;
