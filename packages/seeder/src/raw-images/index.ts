/** Makes and keeps the raw images of the images that a seeder has read. */
export { openRawImageMaker } from './raw-image-maker.ts';
export type { RawImageMakerDeps } from './raw-image-maker.ts';
export type { RawImageMaker } from './raw-image-port.ts';
