import { describe, expect, test } from 'vitest';
import { createTokenStorage } from '../../src/page/api-client.ts';
import { formatBytes, formatCount, formatDuration, formatPercent } from '../../src/page/format.ts';

describe('number formatting', () => {
  test('formats sizes, durations and counts with units and readable precision', () => {
    expect([0, 999, 1024, 1.5 * 1024 ** 2, 300 * 1024 ** 3].map(formatBytes)).toEqual([
      '0\u00a0B',
      '999\u00a0B',
      '1.00\u00a0KiB',
      '1.50\u00a0MiB',
      '300.0\u00a0GiB',
    ]);
    expect([12, 1500, 119_000, 600_000, 9_000_000, 200_000_000].map(formatDuration)).toEqual([
      '12\u00a0ms',
      '1.5\u00a0s',
      '119.0\u00a0s',
      '10\u00a0min',
      '2.5\u00a0h',
      '2\u00a0days',
    ]);
    expect(formatCount(1234567)).toBe('1,234,567');
  });

  test('never rounds a percentage to 0% or 100%', () => {
    expect([0, 1e-9, 0.5, 0.9999, 1, 1.2].map(formatPercent)).toEqual(['0%', '0.1%', '50%', '99.9%', '100%', '100%']);
  });
});

test('stores a token from the URL for this tab, and removes it from the address bar', () => {
  const kept = new Map<string, string>();
  const addresses: string[] = [];
  const browser = {
    location: { hash: '#token=quarry_a-b', pathname: '/' },
    history: {
      replaceState: (_: unknown, __: string, address?: string | URL | null) => void addresses.push(String(address)),
    },
    storage: {
      getItem: (key: string) => kept.get(key) ?? null,
      setItem: (key: string, value: string) => void kept.set(key, value),
      removeItem: (key: string) => void kept.delete(key),
    },
  };
  const storage = createTokenStorage(browser);
  expect(storage.get()).toBe('quarry_a-b');
  expect(addresses).toEqual(['/']);
  storage.set('');
  expect(storage.get()).toBe('');
  expect(createTokenStorage({ ...browser, location: { hash: '#/cluster', pathname: '/' } }).get()).toBe('');
});
