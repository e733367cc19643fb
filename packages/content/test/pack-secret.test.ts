import { expect, test } from 'vitest';
import { packLocator } from '../src/pack-secret.ts';

test('packLocator requires a 32-byte secret and derives a distinct locator from each secret', () => {
  const secrets = [0, 1, 2].map((seed) => new Uint8Array(32).fill(seed));
  expect(new Set(secrets.map(packLocator)).size).toBe(3);
  expect(() => packLocator(new Uint8Array(31))).toThrow(TypeError);
});
