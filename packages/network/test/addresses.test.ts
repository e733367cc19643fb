import { expect, test } from 'vitest';
import { mostUseful, mostUsefulFirst } from '../src/addresses.ts';

test('of a host with many interfaces the addresses that other hosts can use come first', () => {
  const bridges = Array.from({ length: 20 }, (_, i) => `172.${17 + i}.0.1`);
  const interfaces = {
    lo: [{ address: '127.0.0.1' }],
    ...Object.fromEntries(
      bridges.map((address, i) => [i === 0 ? 'docker0' : `br-${`${i}`.padStart(12, 'a')}`, [{ address }]]),
    ),
    virbr0: [{ address: '192.168.122.1' }],
    'br-mgmt': [{ address: '10.0.0.7' }],
    'bond0.12': [{ address: '10.1.0.7' }],
  };
  const hosts = ['127.0.0.1', '169.254.3.4', ...bridges, '192.168.122.1', '10.0.0.7', '10.1.0.7'];
  const ordered = mostUsefulFirst(
    hosts.map((host) => `/ip4/${host}/tcp/4747/p2p/12D3`),
    interfaces,
  ).map((address) => address.split('/')[2]);
  expect(ordered.slice(0, 3)).toEqual(['10.0.0.7', '10.1.0.7', '172.17.0.1']);
  expect(ordered.slice(-2)).toEqual(['169.254.3.4', '127.0.0.1']);
});

test('loopback addresses are useful to other hosts only if there is nothing else', () => {
  const [loopback, bridge, lan] = ['127.0.0.1', '172.17.0.1', '10.0.0.7'].map((host) => `/ip4/${host}/tcp/4747`) as [
    string,
    string,
    string,
  ];
  const interfaces = { docker0: [{ address: '172.17.0.1' }] };
  expect(mostUseful([loopback, bridge, lan], interfaces)).toEqual([lan]);
  expect(mostUseful([loopback, bridge], interfaces)).toEqual([bridge]);
  expect(mostUseful([loopback], interfaces)).toEqual([loopback]);
});
