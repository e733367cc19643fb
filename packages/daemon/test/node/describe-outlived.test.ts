import { rawImageRef, imageRef } from '@quarry/content';
import { expect, test } from 'vitest';
import { describeOutlived } from '../../src/node/connect-pins.ts';

test('the warning about deleted images that lazy files still need lists each image once, and at most five hosts', () => {
  const image = rawImageRef(imageRef('deleted'));
  const pins = Array.from({ length: 7 }, (_, i) => ({ image, requester: `peer-${i}` }));
  const names = new Map([['peer-0', 'compute-0']]);
  expect(describeOutlived(pins, names)).toMatch(/\(deleted\), .* on compute-0, peer-1, .* peer-4 and 2 more are/);
  expect(describeOutlived([], names)).toBeUndefined();
});
