import { expect, test } from 'vitest';
import { createLocalCluster } from './support/local-cluster.ts';

test('a host keeps its tracker while it cannot list its addresses', async () => {
  const { clock, add } = createLocalCluster();
  const hosts = [add('s', { role: 'seeder' }), add('a')];
  for (const host of hosts) host.start();
  await clock.advance(1000);
  for (const { network } of hosts)
    network.addresses = () => {
      throw new Error('uv_interface_addresses returned EMFILE');
    };
  await clock.advance(20_000);
  expect(hosts.map(({ client }) => client.current()?.peer)).toEqual(['s', 's']);
});
