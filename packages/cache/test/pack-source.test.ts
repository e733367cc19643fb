import { chunkOffset } from '@quarry/content';
import { samplePack } from '@quarry/content/conformance';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { imageSource, placesOf } from '../src/pack-source.ts';

const { descriptor } = samplePack({ seed: 5, chunkCount: 30 });

test('maps any run of chunks to the correct file offsets with the fewest possible ranges', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(3), { minLength: 30, maxLength: 30 }), fc.nat(29), fc.nat(29), (gaps, one, other) => {
      let end = 0;
      const at = gaps.map((gap, chunk) => {
        const position = end + gap;
        end = position + chunkOffset(descriptor, chunk + 1) - chunkOffset(descriptor, chunk);
        return position;
      });
      const [first, last] = [Math.min(one, other), Math.max(one, other)];
      const places = placesOf(imageSource('image', descriptor, at), descriptor, { first, count: last - first + 1 });
      const chunks = places.flatMap((place) => Array.from({ length: place.count }, (_, i) => place.first + i));
      expect(chunks).toEqual(Array.from({ length: last - first + 1 }, (_, i) => first + i));
      for (const place of places) expect(place.position).toBe(at[place.first]);
      expect(places).toHaveLength(1 + gaps.slice(first + 1, last + 1).filter((gap) => gap > 0).length);
    }),
  );
});
