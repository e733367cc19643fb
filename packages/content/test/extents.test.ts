import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { chunksOf } from '../src/chunk-set.ts';
import { cdc64k, fixed64k } from '../src/chunker.ts';
import { chunkNeeds } from '../src/chunk-needs.ts';
import { dedupScope, publicScope } from '../src/ids.ts';
import type { DedupScope } from '../src/ids.ts';
import { createManifestBuilder } from '../src/manifest-builder.ts';
import { createPackDescriptor } from '../src/pack-codec.ts';
import type { PackDescriptor } from '../src/pack-descriptor.ts';
import { anyFitting, digests } from './arbitraries.ts';
import { extentsOf } from './conformance/extents-of.ts';
import { errorCodeOf } from './hostile.ts';

const one = 65536;
const pack = (lengths: number[], owner: DedupScope = publicScope): PackDescriptor =>
  createPackDescriptor({
    dedupScope: owner,
    lengths,
    digests: digests(lengths.length),
    salt: owner === publicScope ? undefined : new Uint8Array(256),
  });

describe('manifest extents', () => {
  test('extents cover the entire image without gaps', async () => {
    await fc.assert(
      fc.property(anyFitting, ({ manifest }) => {
        let offset = 0;
        for (const extent of extentsOf(manifest)) {
          expect(extent.offset).toBe(offset);
          offset += extent.length;
        }
        expect(offset).toBe(manifest.imageBytes);
      }),
    );
  });

  test('chunkNeeds returns exactly the referenced chunks, with packs in manifest order', async () => {
    await fc.assert(
      fc.property(anyFitting, ({ manifest, descriptors }) => {
        const named = new Map(manifest.packs.map((id) => [id, new Set<number>()]));
        for (const extent of extentsOf(manifest)) {
          if (extent.kind === 'zeros') continue;
          for (let i = 0; i < extent.chunkCount; i += 1) named.get(extent.pack)?.add(extent.firstChunk + i);
        }
        const needs = chunkNeeds(manifest, (id) => descriptors.get(id) as PackDescriptor);
        expect([...needs.keys()]).toEqual(manifest.packs);
        for (const [id, set] of needs) {
          expect([...chunksOf(set)]).toEqual([...(named.get(id) ?? [])].toSorted((a, b) => a - b));
        }
      }),
    );
  });
});

describe('chunkNeeds validation', () => {
  const needsOf = (
    owner: DedupScope,
    given: PackDescriptor,
    chunk: number,
    length: number,
    chunker = fixed64k,
  ): unknown => {
    const builder = createManifestBuilder({ dedupScope: owner, chunker });
    if (given.secret && owner !== publicScope) builder.addSecret(given.id, given.secret);
    builder.addChunk(given.id, chunk, length);
    return chunkNeeds(builder.build(), () => given);
  };
  const project = dedupScope('project:p');

  test('rejects a manifest that refers to a chunk beyond the end of its pack', () => {
    expect(errorCodeOf(() => needsOf(publicScope, pack([one]), 1, one))).toBe('CONTENT_MALFORMED');
  });

  test('rejects an extent whose length differs from the total length of its chunks', () => {
    expect(errorCodeOf(() => needsOf(publicScope, pack([one]), 0, one - 1))).toBe('CONTENT_MALFORMED');
    expect(errorCodeOf(() => needsOf(publicScope, pack([one - 1]), 0, one))).toBe('CONTENT_MALFORMED');
  });

  test('rejects chunk lengths that the chunker cannot produce, even if their total is correct', () => {
    const odd = pack([one - 1, one + 1, one]);
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    for (const chunk of [0, 1, 2]) builder.addChunk(odd.id, chunk, one);
    expect(errorCodeOf(() => chunkNeeds(builder.build(), () => odd))).toBe('CONTENT_MALFORMED');
  });

  test('rejects a short chunk that is not the last in the image', () => {
    const short = pack([100, 30000]);
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: cdc64k });
    builder.addChunk(short.id, 0, 16384);
    builder.addChunk(short.id, 1, 13716);
    expect(errorCodeOf(() => chunkNeeds(builder.build(), () => short))).toBe('CONTENT_MALFORMED');
  });

  test("rejects a manifest that uses another project's pack, but accepts a public pack", () => {
    expect(errorCodeOf(() => needsOf(project, pack([one], dedupScope('project:q')), 0, one))).toBe('CONTENT_MALFORMED');
    expect(errorCodeOf(() => needsOf(publicScope, pack([one], project), 0, one))).toBe('CONTENT_MALFORMED');
    expect(needsOf(project, pack([one], project), 0, one)).toBeInstanceOf(Map);
    expect(needsOf(project, pack([one]), 0, one)).toBeInstanceOf(Map);
  });

  test('rejects a manifest that refers to a private pack without its secret', () => {
    const ours = pack([one], project);
    const builder = createManifestBuilder({ dedupScope: project, chunker: fixed64k });
    builder.addChunk(ours.id, 0, one);
    expect(errorCodeOf(() => chunkNeeds(builder.build(), () => ours))).toBe('CONTENT_MALFORMED');
    builder.addSecret(ours.id, ours.secret as Uint8Array);
    expect(chunkNeeds(builder.build(), () => ours)).toBeInstanceOf(Map);
  });

  test('throws a TypeError if the caller supplies the descriptor of a different pack', () => {
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    builder.addChunk(pack([one]).id, 0, one);
    expect(() => chunkNeeds(builder.build(), () => pack([one, 1]))).toThrow(TypeError);
  });
});
