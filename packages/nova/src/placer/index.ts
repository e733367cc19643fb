/** The process `quarry placer`. It loads nothing that only the daemon needs. */
export { createNovaApi } from '../nova-api.ts';
export { refused } from './placer.ts';
export { readNovaConfig } from './nova-config.ts';
export { openPlacer, type PlacerDeps } from './open-placer.ts';
export { createPlacerServer } from './placer-server.ts';
