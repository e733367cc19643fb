import { createManifestBuilder, fixed64k, publicScope, type PackId } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { findHoles } from '../src/lazy/find-holes.ts';
import { seek } from '../src/mount/seek.ts';

const CHUNK = 65_536;

test('seeking over holes never skips data, and finds all holes up to the limit', async () => {
  await fc.assert(
    fc.property(fc.array(fc.boolean(), { minLength: 1, maxLength: 20 }), fc.nat(12), (hasData, maxHoles) => {
      const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
      for (const [chunk, isData] of hasData.entries())
        if (isData) builder.addChunk('a1'.repeat(32) as PackId, chunk, CHUNK);
        else builder.addZeros(CHUNK);
      const file = { bytes: hasData.length * CHUNK, holes: findHoles(builder.build(), maxHoles) };
      const isRead = hasData.map(() => false);
      for (let from = seek(file, 0, 'data'); from !== undefined;) {
        const to = seek(file, from + 1, 'hole') ?? Number.NaN;
        isRead.fill(true, from / CHUNK, to / CHUNK);
        from = seek(file, to, 'data');
      }
      expect(file.holes.length).toBeLessThanOrEqual(maxHoles);
      expect(hasData.every((isData, chunk) => !isData || isRead[chunk])).toBe(true);
      if (2 * maxHoles >= hasData.length) expect(isRead).toEqual(hasData);
    }),
  );
});
