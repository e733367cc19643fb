import { imageRef } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import type { PopularImage } from '../../../src/features/prefetch/api.ts';
import { popularText } from '../../../src/features/prefetch/popular-text.ts';
import { rankPopular } from '../../../src/features/prefetch/rank-popular.ts';
import type { RequestedImage } from '../../../src/features/prefetch/rank-popular.ts';

/** Only a few distinct request rates, so that ties are common. */
const demands = fc.constantFrom(0, 0.01, 1, 5, 9, 100_000);
const facts = fc.record({
  perDay: demands,
  isOfUser: fc.constantFrom(true, false, undefined),
  isSignedAsPublic: fc.boolean(),
});
const imageLists = fc
  .array(facts, { maxLength: 30, size: 'max' })
  .map((all) => all.map((one, i): RequestedImage => ({ ...one, ref: imageRef(`id-${i}`), name: 'x', imageBytes: 1 })));
const counts = fc.integer({ min: 1, max: 8 });

const mayBeSelected = (image: RequestedImage): boolean => !image.isOfUser && image.isSignedAsPublic;

/** Asserts that `chosen` contains the `count` most requested of `candidates`, in descending order. */
function expectTop(chosen: readonly PopularImage[], candidates: readonly RequestedImage[], count: number): void {
  const demandOf = new Map<string, number>(candidates.map(({ ref, perDay }) => [ref, perDay]));
  const highest = [...demandOf.values()].filter((perDay) => perDay > 0).sort((a, b) => b - a);
  expect(chosen.map(({ image }) => demandOf.get(image))).toEqual(highest.slice(0, count));
  expect(chosen.map(({ perDay }) => perDay)).toEqual(highest.slice(0, count));
  expect(new Set(chosen.map(({ image }) => image)).size).toBe(chosen.length);
}

test('selects the most requested signed public images, and lists project images without selecting them', async () => {
  await fc.assert(
    fc.property(imageLists, counts, (images, count) => {
      const { selected, ofProjects } = rankPopular(images, count);
      expectTop(selected, images.filter(mayBeSelected), count);
      const notPublic = images.filter(({ isOfUser }) => isOfUser);
      expectTop(ofProjects, notPublic, count);
    }),
  );
});

test('the popularity ranking does not depend on the input order', async () => {
  await fc.assert(
    fc.property(imageLists, counts, (images, count) => {
      expect(rankPopular(images.toReversed(), count)).toEqual(rankPopular(images, count));
    }),
  );
});

test('demand for ineligible images never displaces a signed public image from the selection', async () => {
  await fc.assert(
    fc.property(imageLists, counts, demands, (images, count, perDay) => {
      const invented = images.map((image) => (mayBeSelected(image) ? image : { ...image, perDay }));
      expect(rankPopular(invented, count).selected).toEqual(rankPopular(images, count).selected);
    }),
  );
});

test('the output lists unsigned images that would have been selected, and hosts that did not respond', () => {
  const imageOf = (name: string, perDay: number, isSignedAsPublic: boolean): RequestedImage => {
    return { ref: imageRef(`id-${name}`), name, imageBytes: 1024, perDay, isSignedAsPublic };
  };
  const ranked = rankPopular([imageOf('rare', 1, false), imageOf('next', 5, true), imageOf('top', 9, false)], 1);
  const absent = [{ peer: 'p2', host: 'c2', zone: 'a', role: 'node' }] as const;
  const text = popularText({ ...ranked, unreachable: ['p1'], absent }, { host: (peer) => `host-${peer}` });
  expect(text).toMatch(/public images:\n.*\nnext +id-next .* 5\.0\n\nSkipped because .*\n.*\ntop +id-top .* 9\.0\n\n/);
  expect(text).toMatch(/^These hosts did not respond, .*: host-p1, c2$/m);
});
