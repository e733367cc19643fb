/**
 * Makes and keeps the raw images of the images that a seeder has signed.
 *
 * The raw image of an uncompressed qcow2 file is the same chunks in another order (`reorder-chunks.ts`). A file of the
 * format raw needs no conversion either. All other files need `qemu-img`, which runs in a sandbox with one input file,
 * one output file and no socket. Projects share its time and space (`decide-shares.ts`).
 */
export { openRawImageMaker } from './raw-image-maker.ts';
export type { RawImageMakerDeps } from './raw-image-maker.ts';
export type { RawImageMaker } from './raw-image-port.ts';
