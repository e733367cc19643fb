/** The parts of this package that commands use. Loads nothing that only the daemon needs. */
export { provideBaseDirectory } from './base-directory.ts';
export { createNovaApi, findNovaUrl } from './nova-api.ts';
export { parseNovaSettings, readNovaFiles } from './nova-settings.ts';
