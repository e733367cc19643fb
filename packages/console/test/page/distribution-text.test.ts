import type { ComputeHost, DistributedImage } from '@quarry/summaries';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  coverageText,
  detailLines,
  progressText,
  targetText,
  uncountedLines,
} from '../../src/page/distribution-text.ts';

const NONSENSE =
  /NaN|Infinity|undefined|null|\b1 (compute )?(hosts|zones)|\b0 (compute )?(hosts?|more)|[:,] ?[.,]|\.\./;
const STATES = ['offline', 'unresponsive', 'absent', 'cached', 'filling', 'failed', 'complete'] as const;

/** Builds a cluster in which each host has the image in the given state. */
function clusterOf(states: readonly (typeof STATES)[number][], zones = 1, lastExpiryMs: number | null = 1e12) {
  const hosts = states.map(
    (state, index): ComputeHost => ({
      name: `c${index + 1}`,
      zone: `rack-${index % zones}`,
      state: state === 'offline' || state === 'unresponsive' ? state : 'reporting',
    }),
  );
  const where = (...some: readonly string[]): number[] =>
    states.flatMap((state, index) => (some.includes(state) ? index : []));
  const prefetch = {
    pinnedOn: where('filling', 'failed', 'complete'),
    completeHosts: where('complete').length,
    failures: where('failed').map((host) => ({ host, reason: 'the disk is full.' })),
    percent: where('complete').length > 0 ? 40 : null,
    firstExpiryMs: 1e12,
    lastExpiryMs,
  };
  const cachedOn = where('cached', 'complete');
  const image: DistributedImage = {
    image: 'a',
    cachedOn,
    prefetch: prefetch.pinnedOn.length > 0 ? prefetch : undefined,
  };
  return { hosts, image };
}

test('names the hosts that hold an image, those that lack it, and those on which its prefetch failed', () => {
  const { hosts, image } = clusterOf(['complete', 'failed', 'cached', 'offline'], 2);
  expect(coverageText(image.cachedOn, hosts)).toBe('2 of 4');
  expect(detailLines(image, hosts)).toEqual([
    'Fully cached on 2 of 4 compute hosts: c1, c3.',
    'Missing or incomplete on c2.',
    'By zone: 2 of 2 in rack-0, 0 of 2 in rack-1.',
    'Prefetch to c1, c2: failed on 1 host.',
    'Will be retried on c2. Last error: the disk is full.',
    expect.stringMatching(/^The prefetch expires 2001-09-0\d \d\d:\d\d\.$/),
  ]);
  expect(uncountedLines({ atMs: 0, hosts, images: [] })).toEqual([
    '1 compute host is offline, so its images and prefetches are not counted: c4.',
  ]);
});

test('describes any cluster briefly, with correct plurals, and calls a prefetch complete only if it is', async () => {
  const statesArb = fc.array(fc.constantFrom(...STATES), { maxLength: 120, size: 'max' });
  const smallArb = fc.array(fc.constantFrom(...STATES), { maxLength: 2 });
  const expiryArb = fc.constantFrom(1e12, 2e12, null);
  await fc.assert(
    fc.property(fc.oneof(smallArb, statesArb), fc.integer({ min: 1, max: 8 }), expiryArb, (states, zones, lastMs) => {
      const { hosts, image } = clusterOf(states, zones, lastMs);
      const { prefetch } = image;
      const lines = [
        coverageText(image.cachedOn, hosts),
        ...detailLines(image, hosts),
        ...uncountedLines({ atMs: 0, hosts, images: [image] }),
        ...(prefetch ? [progressText(prefetch), targetText(prefetch, hosts)] : []),
      ];
      for (const line of lines) {
        expect(line).not.toMatch(NONSENSE);
        expect(line.length).toBeLessThan(200);
      }
      const isUnfinished = states.includes('filling') || states.includes('failed');
      if (prefetch) expect(progressText(prefetch) === 'complete').toBe(!isUnfinished);
    }),
    { numRuns: 500 },
  );
});
