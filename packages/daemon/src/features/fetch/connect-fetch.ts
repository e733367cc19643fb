import { imageRef, type ImageRef } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import { nameInOrigin } from '../../images/image-names.ts';
import type { Node } from '../../node/node.ts';
import { fetchRoutes } from './fetch-routes.ts';

export function connectFetch(node: Node): void {
  const { operator, cluster, images } = node;
  const findImage = async (text: string, options: AbortOptions): Promise<ImageRef> => {
    const named = await images.names.find(text, options);
    const image = imageRef(named === text ? await nameInOrigin(images.origin, text, options) : named);
    images.noteRequested(image);
    return image;
  };
  const nameOf = (image: string): string => images.labels.of(imageRef(image)).name;
  node.addRoutes(
    fetchRoutes({
      ...images.downloadDeps,
      swarm: cluster.downloadSwarm,
      downloads: cluster.downloads,
      stayWithinBudget: images.stayWithinBudget,
      origin: images.origin,
      peers: images.peers,
      expectsPeers: images.expectsPeers,
      isolationReason: images.isolationReason,
      isRefused: images.isRefused,
      cacheDirectory: node.disk.cacheDirectory,
      findImage,
      nameOf,
      isDraining: () => operator.summary().isDraining,
    }),
  );
}
