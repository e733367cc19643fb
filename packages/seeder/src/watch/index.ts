/**
 * Polls Glance's image list, and handles requests from hosts that are waiting for an image or offering one. Start at
 * `watcher.ts`.
 *
 * A seeder retains all chunks of a public image. For a private image it retains only the record, the manifests and the
 * descriptors, so the chunks can be evicted (`served-images.ts`). `decide-demand.ts` decides whether the seeder is
 * allowed to read an image from the Glance store. Data read for a waiting host is retained until a host has received it
 * (`deliveries.ts`).
 *
 * Hosts retain a private image only as long as a seeder renews its lease, and the seeder refuses renewal only if Glance
 * confirms that the image was deleted (`lease-handler.ts`). Deletion therefore needs no state on other hosts, and
 * tombstones merely speed it up.
 */
export { listGlance, listOrigin } from './image-lister.ts';
export type { LeaseHandler, LeaseVerdict } from './lease-handler.ts';
export { createSeedService } from './seed-service.ts';
export type { SeedServiceDeps } from './seed-service.ts';
export { createWatcher } from './watcher.ts';
export type { Watcher, WatcherDeps } from './watcher.ts';
export { evictImages } from './evict-images.ts';
