import { pb } from '@quarry/network/messages';
import { expect, test } from 'vitest';
import { createLocalCluster } from './support/local-cluster.ts';

const blob = pb.message<{ bytes: Uint8Array }>('Blob', { bytes: [1, pb.bytes(2 ** 20)] });
const channel = { number: 99, update: blob, notice: blob };

test('a large host that has once spent its credit gets a lasting session again', async () => {
  const { clock, add } = createLocalCluster();
  const [seeder, host] = [add('s', { role: 'seeder' }), add('a')];
  let joins = 0;
  seeder.tracker.serve(channel, () => ({ update() {}, join: () => void (joins += 1) }));
  const sendMib = (mib: number): void => {
    for (let count = 0; count < 8 * mib; count += 1) send({ bytes: new Uint8Array(2 ** 17) });
  };
  // 8,000 packs and 20,000 images are about 2 MiB.
  const send = host.client.open(channel, { onNotice() {}, onConnect: ({ peer }) => sendMib(peer === 's' ? 2 : 0) });
  seeder.start();
  host.start();
  await clock.advance(5000);
  sendMib(34);
  await clock.advance(30_000);
  joins = 0;
  await clock.advance(60_000);
  expect([joins, host.client.current()?.peer]).toEqual([0, 's']);
});
