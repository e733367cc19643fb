import type { FetchPriority } from '@quarry/content';
import { expect, test } from 'vitest';
import { segmentChannel } from '../src/segments/segment-messages.ts';
import { batchMessage } from '../src/stream-messages.ts';
import { createFetchCluster, wholePack } from './support/fetch-cluster.ts';
import { watch } from './support/watch-fetch.ts';

test.for<[FetchPriority[], boolean]>([
  [['background'], true],
  [['background', 'background'], true],
  [['normal'], false],
  [['background', 'normal'], false],
  [['normal', 'background'], false],
])('reports whether a need is background-only (fetch priorities %j: %s)', async ([priorities, isBackground]) => {
  const { clock, networks, start } = createFetchCluster();
  await start('s', { role: 'seeder' });
  const node = await start('a');
  await clock.advance(4000);
  let reported: boolean | undefined;
  networks.onSend = (from, _, bytes) => {
    const parts = from === node.peer ? batchMessage.decode(bytes).parts : [];
    for (const { body } of parts.filter(({ channel }) => channel === segmentChannel.number))
      reported = segmentChannel.update.decode(body).needs.at(-1)?.isBackground ?? reported;
  };
  for (const priority of priorities) {
    watch(node.fetcher.fetch(wholePack, { priority }));
    await clock.advance(500);
  }
  expect(reported).toBe(isBackground);
});
