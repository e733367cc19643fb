import { boundOf } from '@quarry/scenario';
import { expect, test } from 'vitest';
import { onPayloadLinks } from '../../src/run/run-load-test.ts';
import { smallStorm } from '../support/small-storm.ts';

test('reduces simulated link rates by the header overhead of a frame', () => {
  const storm = smallStorm();
  const [bound, withHeaders] = [boundOf(storm), boundOf(onPayloadLinks(storm))];
  expect(bound.boundMs).toBeGreaterThan(0);
  expect(withHeaders.boundMs / bound.boundMs).toBeCloseTo(1514 / 1448, 6);
});
