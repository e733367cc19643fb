export { createClusterImages } from './images/cluster-images.ts';
export type * from './images/images-port.ts';
