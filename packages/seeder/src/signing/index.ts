/**
 * Gives each image one manifest, and signs it. Start at `sign-image.ts`.
 *
 * A seeder signs the first of these that it finds: a manifest that a seeder has signed already, the offer of the host
 * that has uploaded the image, or its own cut of the bytes in Glance. For the last two it compares the whole image with
 * Glance's hash, once for the cluster.
 *
 * The offer of a snapshot needs no room in the cache. If its chunks do not fit, the seeder reads them from hosts into
 * memory (`host-reads.ts`).
 *
 * After a new cluster key, each old record on a host is an offer. If it names public packs that this seeder has not
 * made, the seeder cuts the offered bytes itself (`rechunk-offer.ts`). If a host still reads the manifest of a lost seeder,
 * the seeder copies its chunks into those packs (`restore-manifest.ts`).
 */
export { adoptRawImage } from './adopt-manifest.ts';
export { withHosts } from './host-reads.ts';
export { openRestorer, type Restorer } from './restore-manifest.ts';
export { createSeeding } from './seed-sources.ts';
export type { Seeding, SeedSource } from './seed-sources.ts';
export { createSigning } from './sign-image.ts';
export type { RunningOriginReads, Signing } from './signing-port.ts';
