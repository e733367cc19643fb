import { imageRef, publicScope } from '@quarry/content';
import type { ImageCatalog, ImageHash, ImageRef, PackCache, Signer } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackCache } from '@quarry/content/memory';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Logger, Random, VirtualClock } from '@quarry/runtime';
import { ingestImage } from '../../src/index.ts';
import type { IngestResult } from '../../src/index.ts';
import { createPublisher } from './publisher.ts';
import { streamOf } from './streams.ts';

/** In-memory versions of the node components that this package uses. */
export interface TestNode {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  readonly clock: VirtualClock;
  readonly random: Random;
  readonly logger: Logger;
}

export const anyRef: ImageRef = imageRef('noble.img');

export function createTestNode(): TestNode {
  return {
    cache: createMemoryPackCache(),
    catalog: createMemoryImageCatalog(),
    signer: createPublisher(),
    clock: createVirtualClock(),
    random: createSeededRandom(1),
    logger: silentLogger,
  };
}

export function ingestBytes(
  node: TestNode,
  bytes: Uint8Array,
  options: {
    readonly ref?: ImageRef;
    readonly hash?: ImageHash['algorithm'];
    readonly lengths?: readonly number[];
  } = {},
): Promise<IngestResult> {
  const { ref = anyRef, hash, lengths } = options;
  return ingestImage(node, {
    ref,
    dedupScope: publicScope,
    bytes: streamOf(bytes, lengths),
    imageBytes: bytes.length,
    hash,
  });
}
