/**
 * Follows Glance's list of images, and answers the hosts that wait for an image or offer one. Start at `watcher.ts`.
 *
 * A seeder keeps all chunks of a public image. Of a private one it keeps only the record, the manifests and the
 * descriptors, and its chunks can be evicted (`served-images.ts`). `decide-demand.ts` decides whether it may read the
 * store. What it reads there for a waiting host stays until a host has it (`deliveries.ts`).
 *
 * Hosts keep a private image only while a seeder renews its lease. The seeder refuses only what Glance confirms as
 * deleted (`lease-answers.ts`). So a deletion needs no state on other hosts, and a tombstone only makes it quicker.
 */
export { listGlance, listOrigin } from './image-lister.ts';
export type { AnswerLease, LeaseVerdict } from './lease-answers.ts';
export { createSeedService } from './seed-service.ts';
export type { SeedServiceDeps } from './seed-service.ts';
export { createWatcher } from './watcher.ts';
export type { Watcher, WatcherDeps } from './watcher.ts';
export { evictImages } from './evict-images.ts';
