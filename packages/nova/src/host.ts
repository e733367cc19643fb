/** What commands need of Nova on their host. Loads nothing that only the daemon needs. */
export { provideBaseDirectory } from './base-directory.ts';
export { createNovaApi, findNovaUrl } from './nova-api.ts';
export { parseNovaSettings, readNovaFiles } from './nova-settings.ts';
