import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { createDownloadTable } from '../../src/history/index.ts';

test.each([
  ['origin', 'unknown-image', undefined, 'no seeder had signed the image'],
  ['origin', 'SWARM_NOT_SIGNED', undefined, 'no seeder had signed the image'],
  ['origin', 'unknown-image', 'isolated', 'no other host was connected'],
  ['origin', 'IMAGE_STALLED', undefined, 'stalled'],
  ['origin', 'IMAGE_STALLED', 'receives-nothing', 'large packets were dropped'],
  ['origin', 'SWARM_PARTITIONED', undefined, 'large packets were dropped'],
  ['origin', 'no-hash', 'isolated', 'Glance has no hash'],
  ['origin', 'CACHE_DISK_FULL', undefined, 'CACHE_DISK_FULL'],
  ['seeder', undefined, undefined, 'no other node had the image'],
  ['seeder', undefined, 'reaches-no-node', 'could not connect to other nodes'],
  ['peer', 'IMAGE_STALLED', undefined, undefined],
])('explains why a download was not shared (source: %s, reason: %s, host state: %s)', (source, reason, state, text) => {
  const downloads = createDownloadTable({ clock: createVirtualClock(), swarmProblem: () => state });
  const download = downloads.begin({ image: 'one', via: 'gateway' });
  download.follow({ progress: () => ({ peer: 0, seeder: 0, origin: 0, missingBytes: 0, [source]: 1000 }) });
  expect(download.end({ result: 'ok', reason }).whyNotShared).toEqual(text && expect.stringContaining(text));
});
