/**
 * Builds and retains raw images for the images that a seeder has signed.
 *
 * The raw image of an uncompressed qcow2 file consists of the same chunks in a different order (`reorder-chunks.ts`),
 * and a raw-format file needs no conversion either. All other files require `qemu-img`, which runs in a sandbox with
 * one input file, one output file and no sockets. Conversion time and space are shared fairly among projects
 * (`decide-shares.ts`).
 */
export { convertFile } from './convert-file.ts';
export { INSPECTED_BYTES, inspectImage } from './inspect-image.ts';
export { requireQemuImg } from './qemu-img.ts';
export { openRawImageBuilder } from './raw-image-builder.ts';
export type { RawImageBuilderDeps } from './raw-image-builder.ts';
export type { RawImageBuilder } from './raw-image-port.ts';
