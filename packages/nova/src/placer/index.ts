/** The process `quarry placer`. It loads nothing that only the daemon needs. */
export { PREPARE_MS } from './placer.ts';
export { readNovaConfig } from './nova-config.ts';
export { openPlacer } from './open-placer.ts';
export { createPlacerServer } from './placer-server.ts';
