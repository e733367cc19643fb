import { createHash } from 'node:crypto';
import { createByteCounter, publicScope } from '@quarry/content';
import type { BytesBySource, DedupScope, ImageHash, ImageKey, OriginImage } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { errorCode } from '@quarry/runtime';
import { expect } from 'vitest';
import { createDownload, type DownloadDeps, type OpenedDownload, type OpenOptions } from '../../src/download.ts';
import { reads } from '../../../image/test/support/fetch-node.ts';
import { diskImage } from '../../../image/test/support/any-image.ts';
import type { FetchNode } from '../../../image/test/support/fetch-node.ts';
import { createManualSwarm } from './manual-swarm.ts';
import type { ManualSwarm } from './manual-swarm.ts';
import { anyRef, createTestNode, ingestBytes } from '../../../image/test/support/test-node.ts';
import type { TestNode } from '../../../image/test/support/test-node.ts';
import { watchOrigin } from './watched-origin.ts';
import type { WatchedOrigin } from './watched-origin.ts';

export const MIB = 1024 * 1024;
export const image = diskImage(100, 1); // 25 pieces of 256 KiB
export const STALL_MS = 8000;

export type OpenTarget = ImageKey & OriginImage & { readonly dedupScope: DedupScope };
export type OpenImageOptions = OpenOptions & { readonly offset?: number; readonly length?: number };

export function targetOf(bytes: Uint8Array): OpenTarget {
  const hash: ImageHash = { algorithm: 'sha512', value: createHash('sha512').update(bytes).digest('hex') };
  return {
    ref: anyRef,
    name: anyRef,
    imageBytes: bytes.length,
    hash,
    dedupScope: publicScope,
    format: undefined,
    version: '',
  };
}

export async function opened(
  node: DownloadDeps,
  target: OpenTarget,
  options: OpenImageOptions = {},
): Promise<OpenedDownload & { readonly bytesBySource: () => BytesBySource }> {
  const { follow, bytes } = createByteCounter(options.length ?? target.imageBytes - (options.offset ?? 0));
  const download = createDownload(node, { searchMs: 0, stallMs: STALL_MS });
  const stream = await download.open(target, options, { ...options, follow });
  return { ...stream, bytesBySource: () => bytes().bytesBySource };
}

/** Like `opened`, but returns undefined if no host knows the image. */
export function open(...args: Parameters<typeof opened>): Promise<OpenedDownload | undefined> {
  return opened(...args).catch((error: unknown) => {
    if (errorCode(error) !== 'IMAGE_NOT_FOUND') throw error;
    return undefined;
  });
}

export const seeders = new Map<Uint8Array, Promise<TestNode>>();

/** Returns a seeder that has the image. It is shared between tests, so they must not modify it. */
export function seederOf(bytes: Uint8Array): Promise<TestNode> {
  const make = async (): Promise<TestNode> => {
    const seeder = createTestNode();
    await ingestBytes(seeder, bytes, { hash: 'sha512' });
    return seeder;
  };
  const known = seeders.get(bytes) ?? make();
  seeders.set(bytes, known);
  return known;
}

export function originWith(bytes: Uint8Array): WatchedOrigin {
  const origin = createMemoryOrigin({});
  origin.put(anyRef, bytes);
  // Tests build the image metadata themselves and do not know the origin's version string, so look it up here.
  return watchOrigin({
    ...origin,
    async *open(_, options) {
      yield* origin.open(await origin.describe(anyRef), options);
    },
  });
}

/** Creates a node that receives pieces from the seeder only when the test delivers them. */
export function manualNode(seeder: TestNode): FetchNode & { readonly swarm: ManualSwarm } {
  const node = createTestNode();
  const swarm = createManualSwarm(node.cache, seeder);
  return { ...node, peers: [seeder], trust: { keys: [seeder.signer.publicKey] }, swarm, reads };
}

/** Runs the event loop until all immediately runnable work has finished. */
export async function settle(): Promise<void> {
  for (let turn = 0; turn < 50; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

export async function until(isSo: () => boolean): Promise<void> {
  while (!isSo()) await new Promise((resolve) => setImmediate(resolve));
}

/** Asserts that the node has no remaining fetches or pack references. */
export async function expectEnded(node: FetchNode & { readonly swarm: ManualSwarm }): Promise<void> {
  await until(() => node.swarm.wanted.length === 0);
  const packs = Array.from(node.cache.inventory(), ({ pack }) => pack);
  expect(await node.cache.discard(packs)).toMatchObject({ removedPacks: packs, referencedPacks: [] });
}
