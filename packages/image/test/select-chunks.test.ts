// Checks that the run-based selections return the same ranges as testing each chunk individually.
import { addChunk, createChunkSet, createManifestBuilder, fixed64k, hasChunk, publicScope } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { chunksInImage, findAbsentRanges, selectRanges, withoutChunksOf } from '../src/index.ts';

const CHUNK = 65_536;
const CHUNKS = 40;
const { id } = samplePack({ seed: 1, chunkCount: 1 }).descriptor;
const anyRuns = fc.array(fc.tuple(fc.nat(CHUNKS - 1), fc.integer({ min: 1, max: CHUNKS })), { maxLength: 4 });

test('findAbsentRanges and withoutChunksOf match a per-chunk selection for arbitrary runs', async () => {
  const property = fc.property(anyRuns, anyRuns, anyRuns, anyRuns, (extents, presentRuns, wanted, others) => {
    const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
    for (const [first, count] of [[0, CHUNKS], ...extents] as const) {
      for (let chunk = first; chunk < Math.min(CHUNKS, first + count); chunk += 1) builder.addChunk(id, chunk, CHUNK);
      if (first % 2 === 1) builder.addZeros(CHUNK);
    }
    const manifest = builder.build();
    const present = createChunkSet(CHUNKS);
    for (const [first, count] of presentRuns)
      for (let chunk = first; chunk < Math.min(CHUNKS, first + count); chunk += 1) addChunk(present, chunk);
    const rangesOf = (runs: typeof wanted) =>
      runs.map(([first, count]) => ({
        from: first * CHUNK,
        to: Math.min(manifest.imageBytes, (first + 3 * count) * CHUNK),
      }));
    const ranges = rangesOf(wanted);
    const isInOthers = chunksInImage(manifest, rangesOf(others));

    expect(findAbsentRanges({ present: () => present }, manifest, ranges)).toEqual(
      selectRanges(manifest, (_, chunk) => !hasChunk(present, chunk), ranges),
    );
    expect(withoutChunksOf(manifest, ranges, rangesOf(others))).toEqual(
      selectRanges(manifest, (pack, chunk) => !isInOthers(pack, chunk), ranges),
    );
  });
  await fc.assert(property);
});
