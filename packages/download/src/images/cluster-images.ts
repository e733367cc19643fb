import type { ClusterImages, ClusterImagesDeps } from './images-port.ts';

export function createClusterImages(_deps: ClusterImagesDeps): ClusterImages {
  throw new TypeError('not implemented yet');
}
