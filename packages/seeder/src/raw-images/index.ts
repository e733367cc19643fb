/**
 * Builds and retains raw images for the images that a seeder has signed.
 *
 * The raw image of an uncompressed qcow2 file consists of the same chunks in a different order (`reorder-chunks.ts`),
 * and a raw-format file needs no conversion either. All other files require `qemu-img`, which runs in a sandbox with
 * one input file, one output file and no sockets. Conversion time and space are shared fairly among projects
 * (`decide-shares.ts`).
 */
export { openRawImageMaker } from './raw-image-maker.ts';
export type { RawImageMakerDeps } from './raw-image-maker.ts';
export type { RawImageMaker } from './raw-image-port.ts';
