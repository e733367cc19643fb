import { expect, test } from 'vitest';
import { joinedSettings } from '../../../src/features/join/join-file.ts';

const token = { seeder: 'B', addresses: ['/ip4/10.0.0.2/tcp/4747/p2p/B'] };

test('a new node bootstraps from the seeder that issued the join token', () => {
  expect(joinedSettings(token, [], { 'node.zone': 'rack-07' })).toEqual({
    node: { zone: 'rack-07' },
    network: { bootstrap: token.addresses },
  });
});

test('a join token adds a second seeder to the bootstrap list, and replaces the old address of a seeder that moved', () => {
  const known = ['/ip4/10.0.0.1/tcp/4747/p2p/A', '/ip4/10.0.0.9/tcp/4747/p2p/B'];
  expect(joinedSettings(token, known, {})).toEqual({
    network: { bootstrap: ['/ip4/10.0.0.1/tcp/4747/p2p/A', ...token.addresses] },
  });
});

test("a reinstalled seeder's join token replaces all bootstrap addresses of its previous installation", () => {
  const lost = ['/ip4/10.0.0.2/tcp/4747/p2p/A', '/ip6/2001:db8::2/tcp/4747/p2p/A'];
  expect(joinedSettings(token, lost, {})).toEqual({ network: { bootstrap: token.addresses } });
});

test('keeps the settings from an earlier join unless they are specified again', () => {
  const earlier = { node: { zone: 'rack-07' }, gateway: { listen: '127.0.0.1:9292', glance: 'http://a' } };
  expect(joinedSettings(token, [], { 'gateway.glance': 'http://b' }, earlier)).toMatchObject({
    node: { zone: 'rack-07' },
    gateway: { listen: '127.0.0.1:9292', glance: 'http://b' },
  });
});
