import { dedupScope, imageRef, publicScope } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { createSeededRandom } from '@quarry/runtime';
import { streamOf } from '../../../image/test/support/streams.ts';
import type { TestNode } from '../../../image/test/support/test-node.ts';
import type { RawImage } from '../../src/lazy/lazy-port.ts';

export const CHUNK = 65536;
export type SampleRawImage = RawImage & { readonly bytes: Buffer };

export const numbers = (first: number, count: number): number[] => Array.from({ length: count }, (_, i) => first + i);

/** Publishes a disk whose chunks are generated from these seeds. Seed 0 produces a chunk of zeros. */
export async function publishRawImage(
  seeder: TestNode,
  name: string,
  seeds: number[],
  project?: string,
): Promise<SampleRawImage> {
  const bytes = Buffer.concat(
    seeds.map((seed) => (seed ? createSeededRandom(seed).bytes(CHUNK) : Buffer.alloc(CHUNK))),
  );
  bytes.writeUInt16BE(0x55aa, 510); // a boot signature, so that the disk is split into fixed 64 KiB chunks
  const source = {
    ref: imageRef(name),
    dedupScope: project ? dedupScope(project) : publicScope,
    bytes: streamOf(bytes),
  };
  const { record, manifest } = await ingestImage(seeder, { ...source, imageBytes: bytes.length });
  return { record, manifest, bytes };
}
