import { expect, test } from 'vitest';
import { watchFindings } from '../../src/features/watch/index.ts';

const pass = { isWhole: true, atMs: 0, tookMs: 1, listed: 0, added: 0, changed: 0, dropped: 0, error: undefined };

test('a seeder is healthy only while it follows its origin', () => {
  expect(watchFindings({ held: undefined, lastPass: undefined })).toEqual([]);
  expect(watchFindings({ held: undefined, lastPass: pass })).toEqual([]);
  expect(
    watchFindings({ held: { images: 9, ofKnown: 10, reason: '' }, lastPass: { ...pass, error: 'HTTP 401' } }),
  ).toMatchObject([
    { level: 'warning', says: expect.stringContaining('HTTP 401') },
    { level: 'warning', says: expect.stringContaining('held: 9 of 10') },
  ]);
});
