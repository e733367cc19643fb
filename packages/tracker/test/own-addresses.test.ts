import { expect, test } from 'vitest';
import { createLocalCluster } from './support/local-cluster.ts';

test('stays connected to the tracker while the host cannot list its addresses', async () => {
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

test('closes the connections to a host only when its address has changed', async () => {
  const { clock, add } = createLocalCluster();
  const [s, a, b] = [add('s', { role: 'seeder' }), add('a'), add('b')];
  let addresses = ['/ip4/10.0.0.2/tcp/1', '/ip6/fd00::2/tcp/1'];
  a.network.addresses = () => addresses;
  for (const host of [s, a, b]) host.start();
  await Promise.all([b.network.dial(a.peer, []), clock.advance(1000)]);
  addresses = ['/ip6/fd00::2/tcp/1', '/ip4/10.0.0.2/tcp/2'];
  await clock.advance(10_000);
  expect(b.network.peers()).toContain('a');
  addresses = ['/ip4/10.0.0.3/tcp/1'];
  await clock.advance(10_000);
  expect([b.network.peers(), a.client.current()?.peer]).toEqual([['s'], 's']);
});
