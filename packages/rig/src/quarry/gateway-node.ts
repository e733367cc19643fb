import type { ImageListing } from '@quarry/summaries';
import { findFreePort } from '../system/free-port.ts';
import { until } from '../system/until.ts';
import type { Cluster, Launch, Member } from './cluster.ts';
import { listImages } from '@quarry/daemon';

/** A node with a gateway, as on a compute host. */
export interface GatewayNode extends Member {
  /** The gateway's URL, as used in Nova's `[glance] endpoint_override`. */
  readonly url: string;
}

export async function startGatewayNode(
  cluster: Cluster,
  name: string,
  glanceUrl: string,
  flags: readonly string[] = [],
  launch: Launch = {},
  fixedAddress?: string,
): Promise<GatewayNode> {
  const address = fixedAddress ?? `127.0.0.1:${await findFreePort()}`;
  // On a busy machine, a download can stall for seconds. That must not make the node fall back to Glance.
  const timeouts = fixedAddress === undefined ? ['--gateway-drain', '1s', '--gateway-stall', '60s'] : [];
  const gateway = ['--gateway', address, '--glance', glanceUrl, ...timeouts];
  const member = await cluster.startNode(name, [...gateway, ...flags], launch);
  return { ...member, url: `http://${address}` };
}

/**
 * Resolves once the node lists all these images, even if only as offers. Tests must wait for this, because a node
 * finishes caching a snapshot only after it has responded to Nova.
 */
export function awaitListed(node: Member, images: readonly string[]): Promise<void> {
  return lists(node, images, () => true);
}

/** Resolves once the node has a manifest and a trusted seeder's record for each of these images. */
export function hasSigned(node: Member, images: readonly string[]): Promise<void> {
  return lists(node, images, ({ isTrusted, localBytes }) => isTrusted && localBytes !== undefined);
}

function lists(node: Member, images: readonly string[], counts: (image: ImageListing) => boolean): Promise<void> {
  return until(async () => {
    const known = new Set((await node.client.call(listImages, {})).filter(counts).map(({ image }) => image));
    return images.every((id) => known.has(id));
  });
}
