/**
 * Establishes and signs a single manifest for each image. Start at `sign-image.ts`.
 *
 * The seeder signs the first of these that is available: a manifest that a seeder has already signed, the manifest
 * offered by the host that uploaded the image, or the result of chunking the data from Glance itself. In the last two
 * cases it verifies the entire image against Glance's hash, once for the whole cluster.
 *
 * Signing an offered snapshot requires no cache space. If its chunks do not fit, the seeder reads them from hosts into
 * memory (`host-reads.ts`).
 *
 * After the cluster key is replaced, each old record on a host becomes an offer. If such an offer references public
 * packs that this seeder did not create, the seeder rechunks the offered data (`rechunk-offer.ts`). If a host is still
 * reading a manifest signed by a seeder that was lost, this seeder copies its own chunks into that manifest's packs
 * (`restore-manifest.ts`).
 */
export { adoptRawImage } from './adopt-manifest.ts';
export { withHosts } from './host-reads.ts';
export { openRestorer, type Restorer } from './restore-manifest.ts';
export { createSeeding } from './seed-sources.ts';
export type { Seeding, SeedSource } from './seed-sources.ts';
export { createSigning } from './sign-image.ts';
export type { RunningOriginReads, Signing } from './signing-port.ts';
