import { pb } from '@quarry/network/messages';
import { expect, test } from 'vitest';
import { createLocalCluster } from './support/local-cluster.ts';

const blob = pb.message<{ bytes: Uint8Array }>('Blob', { bytes: [1, pb.bytes(2 ** 20)] });
const channel = { number: 99, update: blob, notice: blob };

test('lets a host with a large state regain a stable session after exhausting its credit', async () => {
  const { clock, add } = createLocalCluster();
  const [seeder, host] = [add('s', { role: 'seeder' }), add('a')];
  let joins = 0;
  seeder.tracker.serve(channel, () => ({ update() {}, join: () => void (joins += 1) }));
  const sendMib = (mib: number): void => {
    for (let count = 0; count < 8 * mib; count += 1) send({ bytes: new Uint8Array(2 ** 17) });
  };
  // The state for 8,000 packs and 20,000 images is about 2 MiB.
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

test('throttles a host that responds to every paced notice with an update, without closing its session', async () => {
  const { clock, add } = createLocalCluster();
  const seeder = add('s', { role: 'seeder' });
  const host = add('a');
  const counts = { joins: 0, updates: 0 };
  seeder.tracker.serve(channel, (context) => ({
    join: ({ peer }) => void (counts.joins += Number(peer === host.peer)),
    update({ peer }) {
      counts.updates += 1;
      context.send(peer, { bytes: new Uint8Array(0) }, { isPaced: true });
    },
  }));
  // Each request costs an eighth of a second of credit.
  const request = (): void => send({ bytes: new Uint8Array(2 ** 17) }, { isUrgent: true });
  const send = host.client.open(channel, { onNotice: request, onConnect: request });
  seeder.start();
  host.start();
  await clock.advance(60_000);
  expect(counts.joins).toBe(1);
  expect(counts.updates).toBeGreaterThan(8 * 50);
});

test.each([1, 20])('charges a node for the notices that it makes the tracker send to %i other hosts', async (count) => {
  const { clock, add } = createLocalCluster();
  const seeder = add('s', { role: 'seeder' });
  const others = Array.from({ length: count }, (_, at) => add(`h${'x'.repeat(at)}`));
  const host = add('a');
  let sentBytes = 0;
  seeder.tracker.serve(channel, (context) => ({
    update() {
      for (const { peer } of others) context.send(peer, { bytes: new Uint8Array(2 ** 18) });
      sentBytes += count * 2 ** 18;
    },
  }));
  const send = host.client.open(channel, { onNotice() {} });
  for (const one of [seeder, host, ...others]) one.start();
  await clock.advance(5000);
  for (let round = 0; round < 400; round += 1) {
    send({ bytes: new Uint8Array(0) });
    await clock.advance(25);
  }
  // The credit is 32 MiB plus 1 MiB per second. The last message can overdraw it.
  expect(sentBytes / 2 ** 20).toBeGreaterThan(30);
  expect(sentBytes / 2 ** 20).toBeLessThanOrEqual(32 + 10 + count / 4);
  expect(others.map((one) => one.client.current()?.peer)).toEqual(others.map(() => 's'));
});
