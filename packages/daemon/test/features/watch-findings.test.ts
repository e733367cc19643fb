import type { WatchedImage } from '@quarry/seeder';
import { expect, test } from 'vitest';
import { watchFindings } from '../../src/features/watch/index.ts';

const pass = { isWhole: true, atMs: 0, tookMs: 1, listed: 0, added: 0, changed: 0, dropped: 0, error: undefined };
const queued = (attempts: number) => ({ ref: 'one', attempts, reason: 'read failed: HTTP 503' }) as WatchedImage;

test('a seeder warns about failed polls, repeatedly failed reads and suspended deletions', () => {
  expect(watchFindings({ suspended: undefined, lastPass: undefined, images: [] })).toEqual([]);
  expect(watchFindings({ suspended: undefined, lastPass: pass, images: [queued(0), queued(1)] })).toEqual([]);
  const suspended = { images: 9, ofKnown: 10, reason: '' };
  expect(watchFindings({ suspended, lastPass: { ...pass, error: 'HTTP 401' }, images: [queued(2)] })).toMatchObject(
    ['HTTP 401', 'HTTP 503', 'suspended: 9 of 10'].map((text) => ({
      level: 'warning',
      message: expect.stringContaining(text),
    })),
  );
});

test('a seeder keeps warning about an image that it has stopped reading', () => {
  const images = [
    { ...queued(8), stage: 'skipped', problem: 'read-failed', reason: 'interrupted after 15 s' } as const,
  ];
  expect(watchFindings({ suspended: undefined, lastPass: pass, images })).toMatchObject([
    { message: expect.stringContaining('interrupted after 15 s'), advice: expect.stringContaining('proxy') },
  ]);
});
