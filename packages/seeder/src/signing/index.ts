/** Gives each image one manifest, and signs it. Start at `sign-image.ts`. */
export { adoptRawImage } from './adopt-manifest.ts';
export { withHosts } from './host-reads.ts';
export { openRestorer, type Restorer } from './restore-manifest.ts';
export { createSeeding } from './seed-sources.ts';
export type { Seeding, SeedSource } from './seed-sources.ts';
export { createSigning } from './sign-image.ts';
export type { RunningOriginReads, Signing } from './signing-port.ts';
