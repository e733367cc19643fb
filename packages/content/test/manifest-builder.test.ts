import { describe, expect, test } from 'vitest';
import { cdc64k, fixed64k } from '../src/chunker.ts';
import { publicScope } from '../src/ids.ts';
import type { PackId } from '../src/ids.ts';
import { limits } from '../src/limits.ts';
import { createManifestBuilder } from '../src/manifest-builder.ts';
import type { ManifestBuilder } from '../src/manifest-builder.ts';
import { decodeManifest, encodeManifest } from '../src/manifest.ts';
import { extentAt, extentsOf } from './conformance/extents-of.ts';
import { errorCodeOf } from './hostile.ts';

const [packA, packB] = ['aa'.repeat(32) as PackId, 'bb'.repeat(32) as PackId];
const one = 65536;
const fixed = (): ManifestBuilder => createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
const byContent = (): ManifestBuilder => createManifestBuilder({ dedupScope: publicScope, chunker: cdc64k });

describe('ManifestBuilder', () => {
  test('merges adjacent runs of zeros, and consecutive chunks of the same pack', () => {
    const builder = fixed();
    builder.addZeros(one);
    builder.addZeros(2 * one);
    builder.addChunk(packA, 7, one);
    builder.addChunk(packA, 8, one);
    builder.addChunk(packB, 9, one);
    builder.addChunk(packB, 9, one);
    builder.addChunk(packA, 9, 5);
    expect([...extentsOf(builder.build())]).toEqual([
      { kind: 'zeros', offset: 0, length: 3 * one },
      { kind: 'chunks', offset: 3 * one, length: 2 * one, pack: packA, firstChunk: 7, chunkCount: 2 },
      { kind: 'chunks', offset: 5 * one, length: one, pack: packB, firstChunk: 9, chunkCount: 1 },
      { kind: 'chunks', offset: 6 * one, length: one, pack: packB, firstChunk: 9, chunkCount: 1 },
      { kind: 'chunks', offset: 7 * one, length: 5, pack: packA, firstChunk: 9, chunkCount: 1 },
    ]);
  });

  test('represents an entire pack as a single extent', () => {
    const builder = fixed();
    for (let chunk = 0; chunk < 4096; chunk += 1) builder.addChunk(packA, chunk, one);
    const manifest = builder.build();
    expect(extentAt(manifest, 0)).toMatchObject({ firstChunk: 0, chunkCount: 4096, length: 2 ** 28 });
    expect(manifest.extents.count).toBe(1);
    expect(decodeManifest(encodeManifest(manifest), manifest.id)).toEqual(manifest);
  });

  test('builds a manifest of everything added so far on each call', () => {
    const builder = fixed();
    builder.addZeros(one);
    const early = builder.build();
    builder.addChunk(packA, 0, 3);
    const late = builder.build({ hash: { algorithm: 'sha256', value: 'ab'.repeat(32) } });
    expect([early.imageBytes, late.imageBytes, builder.imageBytes]).toEqual([one, one + 3, one + 3]);
    expect(early.packs).toEqual([]);
    expect(late.hash?.algorithm).toBe('sha256');
    expect(late.id).not.toBe(early.id);
  });

  test('accepts the image hash either at creation or at build time', () => {
    const hash = { algorithm: 'sha512', value: '0f'.repeat(64) } as const;
    const early = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k, hash }).build();
    expect(early).toEqual(fixed().build({ hash }));
  });

  test('keeps every extent as its internal arrays grow', () => {
    const builder = byContent();
    for (let i = 0; i < 1000; i += 1) builder.addChunk(i % 2 ? packA : packB, i, 20000 + i);
    const manifest = builder.build();
    expect(manifest.extents.count).toBe(1000);
    expect(decodeManifest(encodeManifest(manifest))).toEqual(manifest);
    expect(() => extentAt(manifest, 1000)).toThrow(RangeError);
  });
});

describe('ManifestBuilder validation', () => {
  test.for([
    ['a chunk after a short chunk', (b: ManifestBuilder) => (b.addChunk(packA, 0, 5), b.addChunk(packA, 1, one))],
    ['zeros after a short chunk', (b: ManifestBuilder) => (b.addChunk(packA, 0, 5), b.addZeros(one))],
    [
      'a chunk after a run of zeros that is not a multiple of the chunk size',
      (b: ManifestBuilder) => (b.addZeros(one + 1), b.addChunk(packA, 1, one)),
    ],
    ["a chunk larger than the chunker's maximum", (b: ManifestBuilder) => b.addChunk(packA, 0, one + 1)],
    ['an empty chunk', (b: ManifestBuilder) => b.addChunk(packA, 0, 0)],
    ['an empty run of zeros', (b: ManifestBuilder) => b.addZeros(0)],
    ['a chunk index beyond the maximum pack size', (b: ManifestBuilder) => b.addChunk(packA, 4096, one)],
  ] as const)('throws a TypeError for %s', ([, misuse]) => {
    expect(() => misuse(fixed())).toThrow(TypeError);
  });

  test('rejects an image larger than 16 TiB', () => {
    const builder = byContent();
    builder.addZeros(2 ** 44);
    expect(builder.build().imageBytes).toBe(2 ** 44);
    expect(errorCodeOf(() => builder.addChunk(packA, 0, 16384))).toBe('CONTENT_TOO_LARGE');
  });

  test("rejects a pack that would exceed the manifest's pack limit", () => {
    const builder = fixed();
    for (let i = 0; i < limits.maxManifestPacks; i += 1)
      builder.addChunk(i.toString(16).padStart(64, '0') as PackId, 0, one);
    expect(errorCodeOf(() => builder.addChunk(packA, 0, one))).toBe('CONTENT_TOO_LARGE');
    expect(builder.build().imageBytes).toBe(limits.maxManifestPacks * one);
  });

  test("rejects an extent that would exceed the manifest's extent limit", () => {
    const builder = fixed();
    for (let i = 0; i < limits.maxManifestExtents; i += 1) builder.addChunk(packA, (i % 2) * 9, one);
    expect(errorCodeOf(() => builder.addChunk(packB, 100, one))).toBe('CONTENT_TOO_LARGE');
    expect(errorCodeOf(() => builder.addZeros(one))).toBe('CONTENT_TOO_LARGE');
    expect(builder.build()).toMatchObject({ imageBytes: limits.maxManifestExtents * one, packs: [packA] });
  });
});
