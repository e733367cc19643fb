/** Follows the image store, and answers the hosts that wait for an image or offer one. Start at `watcher.ts`. */
export { listGlance, listOrigin } from './image-lister.ts';
export type { AnswerLease, LeaseVerdict } from './lease-answers.ts';
export { createSeedService } from './seed-service.ts';
export type { SeedServiceDeps } from './seed-service.ts';
export { createWatcher } from './watcher.ts';
export type { Watcher, WatcherDeps } from './watcher.ts';
export { evictImages } from './evict-images.ts';
