import { imageRef, type ImageRef } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import { nameInOrigin } from '../../images/image-names.ts';
import type { Node } from '../../node/node.ts';
import { fetchRoutes } from './fetch-routes.ts';

export function connectFetch(node: Node): void {
  const findImage = async (text: string, options: AbortOptions): Promise<ImageRef> => {
    const named = await node.names.find(text, options);
    const image = imageRef(named === text ? await nameInOrigin(node.origin, text, options) : named);
    node.noteRequested(image);
    return image;
  };
  const nameOf = (image: string): string => node.labels.of(imageRef(image)).name;
  node.addRoutes(fetchRoutes({ ...node, findImage, nameOf, isDraining: () => node.operator.summary().isDraining }));
}
