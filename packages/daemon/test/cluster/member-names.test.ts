import { expect, test } from 'vitest';
import { findMember, hostNames, withoutIpAddresses } from '../../src/cluster/member-names.ts';

const members = [
  { peer: '12D3KooWaaaaaa', zone: 'r1', host: 'compute-1.example', addresses: ['/ip4/10.0.0.1/tcp/1'] },
  { peer: '12D3KooWbbbbbb', zone: 'r2', host: 'compute-2', addresses: [] },
  { peer: '12D3KooWcccccc', zone: 'r2', host: 'compute-2', addresses: ['/ip4/10.0.0.3/tcp/1'] },
];

test.each([
  ['12D3KooWbbbbbb', '12D3KooWbbbbbb'],
  ['compute-1', '12D3KooWaaaaaa'],
  ['compute-1.example', '12D3KooWaaaaaa'],
  ['10.0.0.1', '12D3KooWaaaaaa'],
  ['r1', '12D3KooWaaaaaa'],
  ['bbbbbb', '12D3KooWbbbbbb'],
])('resolves %s to the matching host', (text, peer) => {
  expect(findMember(text, members)).toBe(peer);
});

test('resolves a host:port name even if the other daemons on that host are not in the member list', () => {
  const daemons = [5747, 5749].map((port) => ({
    peer: `peer-${port}`,
    zone: 'r1',
    host: 'vm',
    addresses: [`/ip4/10.0.0.1/tcp/${port}/p2p/peer-${port}`],
  }));
  expect([...hostNames(daemons).values()]).toEqual(['vm:5747', 'vm:5749']);
  expect(findMember('vm:5749', daemons)).toBe('peer-5749');
  expect(findMember('vm:5749', daemons.slice(1))).toBe('peer-5749');
  expect(() => findMember('vm:5747', daemons.slice(1))).toThrow('no host in this cluster matches');
});

test.each([
  ['vm.example.org:4748', 'vm.example.org'],
  ['compute1', 'compute1.1dc.example'],
])('resolves %s to the host %s', (text, name) => {
  const names = ['vm', 'vm.example.org', 'compute1.1dc.example'];
  const hosts = names.map((host) => ({ peer: `id-${host}`, zone: '', host, addresses: ['/ip4/10.0.0.1/tcp/4748'] }));
  expect(findMember(text, hosts)).toBe(`id-${name}`);
});

test.each([
  ['c1.dc1.example', ['c1', 'c2'], 'c1'],
  ['C1.dc1.example', ['c1', 'c2'], 'c1'],
  ['c1', ['C1.dc1.example'], 'C1.dc1.example'],
  ['c1.dc1.example', ['c1', 'c1.dc1.example'], 'c1.dc1.example'],
  ['c1.dc1.example', ['c1', 'c1.dc2.example'], 'c1'],
])('resolves %s, as Nova shows it, among the hosts %j', (text, names, expected) => {
  const hosts = names.map((host) => ({ peer: `id-${host}`, zone: '', host, addresses: [] }));
  expect(findMember(text, hosts)).toBe(`id-${expected}`);
});

test('matches neither a host in another domain, nor a host that is named like the start of an address', () => {
  const hosts = ['c1.dc1.example', '10', ''].map((host, at) => ({ peer: `id-${at}`, zone: '', host, addresses: [] }));
  for (const text of ['c1.dc2.example', '10.0.0.1', '.example'])
    expect(() => findMember(text, hosts)).toThrow('no host in this cluster matches');
});

test("rejects an ambiguous name and lists the matching hosts, even if one host claims another's name", () => {
  const lines = [expect.stringContaining('bbbbbb'), expect.stringContaining('cccccc')];
  expect(() => findMember('compute-2', members)).toThrow(
    expect.objectContaining({ details: { host: 'compute-2', lines } }),
  );
  expect(() => findMember('r2', members)).toThrow('2 hosts match');
  expect(() => findMember('12D3Koo', members)).toThrow('3 hosts match');
});

test('rejects an unknown host name, and a peer ID fragment that is too short', () => {
  expect(() => findMember('compute-3', members)).toThrow('no host in this cluster matches');
  expect(() => findMember('b', members)).toThrow('no host in this cluster matches');
});

test.each(['compute-7', '10.0.0.7', 'bbbbbb', 'r2'])(
  "a malicious host cannot receive another host's secrets by announcing the address %s",
  (text) => {
    const hostile = { peer: '12D3KooWxxxxxx', zone: 'r1', host: 'vm', addresses: [`/dns4/${text}/tcp/1`] };
    expect(findMember(text, [hostile])).toBe(hostile.peer);
    expect(() => findMember(text, [withoutIpAddresses(hostile)])).toThrow('no host in this cluster matches');
    for (const name of ['vm', 'vm:1', 'r1', 'xxxxxx'])
      expect(findMember(name, [withoutIpAddresses(hostile)])).toBe(hostile.peer);
  },
);
