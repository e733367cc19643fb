/** Entry point for the `quarry writer` process. It avoids loading the modules that only the daemon needs. */
export { createNovaApi } from '../nova-api.ts';
export { refused } from './disk-writer.ts';
export { readNovaConfig } from './nova-config.ts';
export { openDiskWriter, type WriterDeps } from './open-disk-writer.ts';
export { createWriterServer } from './writer-server.ts';
