import { imageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { CodedError, silentLogger, systemClock } from '@quarry/runtime';
import { expect, test, vi } from 'vitest';
import { createDeclines } from '../src/prepare/declines.ts';

const snapshot = { ref: imageRef('snapshot') } as GlanceImage;

function decline(reason: Error) {
  const declined = vi.fn();
  const declines = createDeclines({ clock: systemClock, logger: silentLogger, observer: { declined } });
  declines.refuseRepeat(snapshot.ref, 'req-1');
  for (const _ of [1, 2]) declines.disk(snapshot, reason);
  expect(declined).toHaveBeenCalledOnce();
  return declines;
}

test('repeats the original reason within one Nova request, and reports an earlier failure to the next', () => {
  const reason = new Error('the seeder has stalled');
  const declines = decline(reason);
  expect(() => declines.refuseRepeat(snapshot.ref, 'req-1')).toThrow(reason);
  expect(() => declines.refuseRepeat(snapshot.ref, 'req-2')).toThrow(/within the last hour: the seeder has stalled/);
});

test('a cache miss does not keep a later unshelve from getting a prepared disk', () => {
  const declines = decline(new CodedError('SWARM_CACHE_MISS', 'the image is not cached'));
  for (const request of ['req-1', 'req-2']) expect(() => declines.refuseRepeat(snapshot.ref, request)).not.toThrow();
});
