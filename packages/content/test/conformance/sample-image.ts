import { fixed64k } from '../../src/chunker.ts';
import { imageRef, publicScope } from '../../src/ids.ts';
import type { ImageRecord } from '../../src/image-record.ts';
import { limits } from '../../src/limits.ts';
import { createManifestBuilder } from '../../src/manifest-builder.ts';
import type { Manifest } from '../../src/manifest.ts';
import { samplePack } from './sample-pack.ts';

/** Returns a small manifest that contains both zeros and chunks. The result is deterministic for a given seed. */
export function sampleManifest(seed: number): Manifest {
  const { descriptor } = samplePack({ seed, chunkCount: 3 });
  const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
  builder.addChunk(descriptor.id, 1, limits.fixedChunkBytes);
  builder.addZeros(limits.fixedChunkBytes * seed);
  builder.addChunk(descriptor.id, 0, 1000);
  return builder.build({ hash: { algorithm: 'sha256', value: 'ab'.repeat(32) } });
}

export interface SampleRecordOptions {
  /** Default: `image`. */
  readonly ref?: string;
  /** A number that identifies the publisher. Default: 1. */
  readonly publisher?: number;
  /** Seed of the sample manifest that the record refers to. Default: 1. */
  readonly manifest?: number;
  readonly publishedAtMs?: number;
}

/** Returns a record with a dummy signature, for testing code that does not verify signatures. */
export function sampleRecord(options: SampleRecordOptions): ImageRecord {
  const manifest = sampleManifest(options.manifest ?? 1);
  return {
    ref: imageRef(options.ref ?? 'image'),
    dedupScope: publicScope,
    imageBytes: manifest.imageBytes,
    hash: manifest.hash,
    manifest: manifest.id,
    publishedAtMs: options.publishedAtMs ?? 1000,
    publisher: new Uint8Array(32).fill(options.publisher ?? 1),
    authority: new Uint8Array(32).fill(options.publisher ?? 1),
    signature: new Uint8Array(64).fill(7),
  };
}
