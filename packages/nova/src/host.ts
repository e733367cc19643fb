/** The parts of this package that commands use. Loads nothing that only the daemon needs. */
export { provideBaseDirectory } from './base-directory.ts';
export { createNovaApi, findNovaUrl } from './nova-api.ts';
export { findNovaProcesses } from './nova-process.ts';
export { parseNovaSettings, readFilesOfProcess, readNovaFiles, type NovaFiles } from './nova-settings.ts';
