/** Makes and keeps the guest views of the images that a seeder has read. */
export { openViewMaker } from './view-maker.ts';
export type { ViewMakerDeps } from './view-maker.ts';
export type { ViewMaker } from './view-port.ts';
