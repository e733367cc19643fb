import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { summarizeFetch } from '../../src/fetch-records/explain-fetch.ts';
import { createFetchRecorder } from '../../src/fetch-records/fetch-recorder.ts';

test.each([
  ['origin', 'unknown-image', undefined, 'no seeder had signed the image'],
  ['origin', 'SWARM_NOT_SIGNED', undefined, 'no seeder had signed the image'],
  ['origin', 'unknown-image', 'alone', 'no other host was connected'],
  ['origin', 'IMAGE_STALLED', undefined, 'too slowly'],
  ['origin', 'IMAGE_STALLED', 'receives-nothing', 'large packets were lost'],
  ['origin', 'SWARM_CUT_OFF', undefined, 'large packets were lost'],
  ['origin', 'no-hash', 'alone', 'Glance has no hash'],
  ['origin', 'STORE_DISK_FULL', undefined, 'STORE_DISK_FULL'],
  ['seeder', undefined, undefined, 'no other node had the image'],
  ['seeder', undefined, 'reaches-no-node', 'could not connect to other nodes'],
  ['peer', 'IMAGE_STALLED', undefined, undefined],
])('a download from %s with the trouble %s on a host that is %s names its reason', (source, reason, state, text) => {
  const reasons: unknown[] = [];
  const recorder = createFetchRecorder(
    { clock: createVirtualClock(), linkBytesPerSecond: undefined, trouble: () => state },
    (record) => reasons.push(summarizeFetch(record, { node: 'a', zone: 'z' }).whyNotShared),
  );
  const bytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0, [source]: 1000 };
  recorder.fetchEnded({ image: 'one', via: 'gateway', durationMs: 10, isOk: true, reason, bytesBySource });
  expect(reasons).toEqual([text && expect.stringContaining(text)]);
});
