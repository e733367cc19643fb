import { expect, test } from 'vitest';
import { hostNames } from '../src/cluster/member-names.ts';

const member = (peer: string, host: string, address: string, port = 4747) => ({
  peer,
  host,
  addresses: [`/ip4/${address}/tcp/${port}/p2p/${peer}`],
});

test('displays a host by name, or by address if its name is missing or not unique', () => {
  const members = [
    member('a', 'compute-1', '10.0.0.1'),
    member('b', '', '10.0.0.2'),
    member('c', 'ubuntu', '10.0.0.3'),
    member('d', 'ubuntu', '10.0.0.4'),
  ];
  expect([...hostNames(members).values()]).toEqual(['compute-1', '10.0.0.2', '10.0.0.3', '10.0.0.4']);
});

test('displays daemons on the same host as name:port', () => {
  const members = [member('a', 'laptop', '127.0.0.1', 4001), member('b', 'laptop', '127.0.0.1', 4002)];
  expect([...hostNames(members).values()]).toEqual(['laptop:4001', 'laptop:4002']);
  const onNetwork = [member('a', 'big', '10.0.0.1', 4001), member('b', 'big', '10.0.0.1', 4002)];
  expect([...hostNames(onNetwork).values()]).toEqual(['big:4001', 'big:4002']);
});
