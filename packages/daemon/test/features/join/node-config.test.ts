import { expect, test } from 'vitest';
import { joinedSettings } from '../../../src/features/join/join-cluster.ts';

const token = { seeder: 'B', addresses: ['/ip4/10.0.0.2/tcp/4747/p2p/B'] };
const none = { bootstrap: [], publishers: [] };

test('a new node trusts the seeder that made the token, and connects to it first', () => {
  expect(joinedSettings(token, none, { 'node.zone': 'rack-07' })).toEqual({
    node: { zone: 'rack-07' },
    network: { bootstrap: token.addresses },
    trust: { publishers: ['B'] },
  });
});

test('the token of a second seeder adds it, and that of a seeder that has moved replaces its address', () => {
  const known = { bootstrap: ['/ip4/10.0.0.1/tcp/4747/p2p/A', '/ip4/10.0.0.9/tcp/4747/p2p/B'], publishers: ['A', 'B'] };
  expect(joinedSettings(token, known, {})).toEqual({
    network: { bootstrap: ['/ip4/10.0.0.1/tcp/4747/p2p/A', ...token.addresses] },
    trust: { publishers: ['A', 'B'] },
  });
});

test('settings of an earlier join stay unless they are given again', () => {
  const earlier = { node: { zone: 'rack-07' }, gateway: { listen: '127.0.0.1:9292', glance: 'http://a' } };
  expect(joinedSettings(token, none, { 'gateway.glance': 'http://b' }, earlier)).toMatchObject({
    node: { zone: 'rack-07' },
    gateway: { listen: '127.0.0.1:9292', glance: 'http://b' },
  });
});
