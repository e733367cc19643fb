import { createRequire } from 'node:module';

const require = createRequire(import.meta.url);

/**
 * The version from the root package.json. A bundle has it in its own package.json, whereas workspace packages have no
 * version.
 */
export const version: string =
  (require('../package.json') as { version?: string }).version ??
  (require('../../../package.json') as { version: string }).version;
