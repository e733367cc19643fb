import { createHash } from 'node:crypto';
import { publicDomain } from '@quarry/content';
import type { ImageHash } from '@quarry/content';
import { createMemoryOrigin } from '@quarry/content/memory';
import { expect } from 'vitest';
import { openImage } from '../../src/index.ts';
import type { StreamedImage, OpenImageOptions, OpenTarget } from '../../src/index.ts';
import { diskImage } from './any-image.ts';
import type { FetchNode } from './fetch-node.ts';
import { createManualSwarm } from './manual-swarm.ts';
import type { ManualSwarm } from './manual-swarm.ts';
import { anyRef, createTestNode, ingestBytes } from './test-node.ts';
import type { TestNode } from './test-node.ts';
import { watchOrigin } from './watched-origin.ts';
import type { WatchedOrigin } from './watched-origin.ts';

export const MIB = 1024 * 1024;
export const image = diskImage(100, 1); // 25 pieces of 256 KiB
export const stranger = createTestNode();
export const STALL_MS = 8000;

export function targetOf(bytes: Uint8Array): OpenTarget {
  const hash: ImageHash = { algorithm: 'sha512', value: createHash('sha512').update(bytes).digest('hex') };
  return { ref: anyRef, imageBytes: bytes.length, hash, domain: publicDomain };
}

export function open(
  node: FetchNode,
  target: OpenTarget,
  options: OpenImageOptions = {},
): ReturnType<typeof openImage> {
  return openImage(node, target, { patienceMs: 0, stallMs: STALL_MS, ...options });
}

export async function opened(
  node: FetchNode,
  target: OpenTarget,
  options: OpenImageOptions = {},
): Promise<StreamedImage> {
  const stream = await open(node, target, options);
  if (!stream) throw new Error('the image is known');
  return stream;
}

export const seeders = new Map<Uint8Array, Promise<TestNode>>();

/** One for all tests that only look. */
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
  return watchOrigin(origin);
}

/** A node that gets pieces of the seeder's when the test delivers them. */
export function manualNode(seeder: TestNode): FetchNode & { readonly swarm: ManualSwarm } {
  const node = createTestNode();
  const swarm = createManualSwarm(node.store, seeder);
  return { ...node, peers: [seeder], trust: { publishers: [seeder.signer.publicKey] }, swarm };
}

/** Lets everything run that waits for nothing but a turn. */
export async function settle(): Promise<void> {
  for (let turn = 0; turn < 50; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

export async function until(isSo: () => boolean): Promise<void> {
  while (!isSo()) await new Promise((resolve) => setImmediate(resolve));
}

/** Nothing is held, waited for or listened to any more. */
export async function expectEnded(node: FetchNode & { readonly swarm: ManualSwarm }): Promise<void> {
  await until(() => node.swarm.wanted.length === 0);
  const packs = Array.from(node.store.inventory(), ({ pack }) => pack);
  expect(await node.store.discard(packs)).toMatchObject({ removedPacks: packs, heldPacks: [] });
}
